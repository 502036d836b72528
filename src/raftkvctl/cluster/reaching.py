"""Reaching members by the URLs that they advertise."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from kvclient import Client, KvClientError, Member, Unavailable
from raftkvctl.options import Options, connect

NO_URLS: Final = "has not started yet, or runs at client URLs that are not known"
"""A member tells them through the log: it, or the one that was asked, may never have had a leader."""


class Roster:
    """The members of a cluster, as the one lists them that has applied most.

    Who is asked first may be cut off, and not know who has come or gone.
    """

    def __init__(self, options: Options) -> None:
        with connect(options) as client:
            self.members = client.member_list(linearizable=False)
        self._options = options
        self._applied = 0

    def __iter__(self) -> Iterator[Member]:
        """Each one once, also those that ``update`` finds meanwhile."""
        seen: set[int] = set()
        while unseen := [one for one in self.members if one.member_id not in seen]:
            member = min(unseen, key=lambda one: not one.client_urls)  # another may know them
            seen.add(member.member_id)
            yield member if member.client_urls else self._find_at_endpoints(member)

    def _find_at_endpoints(self, member: Member) -> Member:
        """A member may run although its URLs are not listed: it needs a quorum to tell them."""
        listed = {url for one in self.members for url in one.client_urls}
        urls = map(self._options.url_of, self._options.endpoints)
        found = replace(member, client_urls=tuple(url for url in urls if url not in listed))
        try:
            connect_member(self._options, found).close()
        except KvClientError:
            return member
        return found

    def update(self, client: Client) -> None:
        """Take the list of one member, if it is newer."""
        if (index := client.status().raft_applied_index) > self._applied:
            self.members, self._applied = client.member_list(linearizable=False), index


def connect_member(options: Options, member: Member) -> Client:
    """A client of the first URL at which this member answers.

    One such as ``http://localhost:2379`` leads to another member from most machines.

    Raises:
        Unavailable: there is none.
    """
    if not member.member_id:  # a proxy, which advertises 127.0.0.1:23790 unless it is told better
        return connect(options)
    problem = Unavailable(f"it {NO_URLS}")
    for url in member.client_urls:
        client = connect(options, url)
        try:
            client.timeout_s = options.timeout_s / len(member.client_urls)
            found_id = client.status().member_id
        except Unavailable as error:
            problem = error
        except BaseException:
            client.close()
            raise
        else:
            if member.member_id == found_id:
                client.timeout_s = options.timeout_s
                return client
            problem = Unavailable(f"another member, {found_id:x}, answers at its URL {url}", url)
        client.close()
    raise problem
