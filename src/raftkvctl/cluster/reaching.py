"""Reaching one member by the URLs that it advertises."""

from __future__ import annotations

from kvclient import Client, Member, Unavailable
from raftkvctl.options import Options, connect


def connect_member(options: Options, member: Member) -> Client:
    """A client of the first URL at which this member answers.

    One such as ``http://localhost:2379`` leads to another member from most machines.

    Raises:
        Unavailable: there is none.
    """
    problem = Unavailable("it has not started yet")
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
            if member.member_id in (0, found_id):  # a proxy lists itself without an ID
                client.timeout_s = options.timeout_s
                return client
            problem = Unavailable(f"another member, {found_id:x}, answers at its URL {url}", url)
        client.close()
    raise problem
