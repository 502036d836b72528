"""The charm's own calls to the cluster, through the client library, as user `root`.

Every call has a deadline. Failures of the wire become `Retry`: the hook ends well and a timer
brings the unit back. Refusals of the cluster keep their text.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import TypeVar

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Access, ClusterView, MemberId
from etcd_charm.cluster.interfaces.access_changes import AuthState
from etcd_charm.workload import cluster_view, internal_errors, member_metrics, users
from etcd_charm.workload.machine.paths import Paths
from etcdwire import messages
from etcdwire.errors import NOT_CAPABLE
from etcdwire.own_services.standby import LEADER_ONLY
from kvclient import Client, ClientTLS, KvClientError, Member, RequestError
from kvclient.methods.promotion import is_unanswered, is_unbegun, promote_standby

PROMOTE_TIMEOUT_S = 60.0
"""The primary stops taking writes, and what is missing arrives."""
MAY_TAKE_OVER = (
    "{}: the request was sent, so this cluster may have taken over or may still take over, also after a "
    "restart. See juju status, and do not let the primary go on yourself"
)
PROMOTE_PAUSE_S = 0.5
CHANGE_TIMEOUT_S = 5.0
"""A membership change passes through Raft, maybe behind an election."""
SNAPSHOT_TIMEOUT_S = 600.0
PAGE_TIMEOUT_S = 60.0

PLAIN: Mapping[str, str] = {
    "too many learner members in cluster": "another member is joining",
    "can only promote a learner member which is in sync with leader": "still catching up",
    "re-configuration failed due to not enough started members": "too few members run for a change",
    "unhealthy cluster": "not all members run",
    "not leader": "another member has just become the Raft leader: try again",
    LEADER_ONLY: "the members are choosing a leader: try again in a moment",
    NOT_CAPABLE.message: "this standby has no copy yet, so it cannot take over: see juju status",
}
"""What refusals mean that operators see while members come and go."""

_ANY_READ = messages.RangeRequest(key=cluster_view.QUORUM_KEY, serializable=True, count_only=True)
_Answer = TypeVar("_Answer")


class Admin:
    """Asks and changes the cluster."""

    def __init__(self, paths: Paths, tls: ClientTLS | None = None) -> None:
        self.tls = tls or member_metrics.load_tls(paths)
        self._certificate = paths.admin / "root.crt"

    def _connect(self, url: str, timeout_s: float) -> Client:
        return Client([url], tls=self.tls, timeout_s=timeout_s)

    def connect(self, urls: Sequence[str], timeout_s: float = PAGE_TIMEOUT_S) -> Client:
        """Return a client for reading and writing keys."""
        return Client(urls, tls=self.tls, timeout_s=timeout_s)

    list_reachable = staticmethod(cluster_view.list_reached)

    def find_internal_errors(self, view: ClusterView) -> Mapping[str, str]:
        """Send each voter harmless requests, and return the errors by member name."""
        return internal_errors.check_all(view, self.tls)

    def probe(
        self, own_url: str, peer_urls: Sequence[str], marks: cluster_view.Marks
    ) -> ClusterView | None:
        """Return the cluster as seen now, or `None` if no member answers."""
        if not self._certificate.is_file():
            return None
        urls = list(dict.fromkeys(url for url in (own_url, *peer_urls) if url))
        return cluster_view.probe(self._connect, urls, marks)

    def _ask(self, url: str, question: Callable[[Client], _Answer]) -> _Answer | None:
        """Ask one member; `None` if it does not answer."""
        if not cluster_view.measure(url):
            return None
        try:
            with self._connect(url, cluster_view.ANSWER_S) as client:
                return question(client)
        except (KvClientError, OSError):
            return None

    def promote_standby(self, urls: Sequence[str], *, force: bool) -> int:
        """Take over from the cluster that is followed; return the last revision of its data.

        Raises:
            Retry: not done, or not known to be; says why.
        """
        answers = cluster_view.ask_all(urls, lambda url: self._ask(url, cluster_view.read_standby))
        readers = [url for url, answer in answers.items() if answer and answer.is_reader]
        problem = "no member answers"
        for url in readers or urls:
            try:
                with self._connect(url, PROMOTE_TIMEOUT_S) as client:
                    return promote_standby(client, answers.get(url), force=force).revision
            except KvClientError as error:
                problem = _describe_failed_promotion(error)
                if not is_unbegun(error):  # no other member can say what became of it
                    break
        raise Retry(problem)

    def add_learner(self, urls: Sequence[str], peer_url: str) -> None:
        """Enter a member without a vote; being entered already is success."""

        def add(client: Client) -> None:
            listed = client.member_list()
            if not any(peer_url in member.peer_urls for member in listed):
                client.member_add([peer_url], is_learner=True)

        self._change(urls, add)

    def promote(self, urls: Sequence[str], member_id: MemberId) -> None:
        """Give a learner its vote; having one already is success."""

        def promote(client: Client) -> None:
            listed = {member.member_id: member for member in client.member_list()}
            if member_id in listed and listed[member_id].is_learner:
                client.member_promote(member_id)

        self._change(urls, promote)

    def promote_within(self, urls: Sequence[str], member_id: MemberId, wait_s: int) -> None:
        """Give a learner its vote, and wait this long for it to catch up."""
        deadline_s = time.monotonic() + wait_s
        while True:
            try:
                self.promote(urls, member_id)
            except Retry:
                if time.monotonic() >= deadline_s:
                    raise
                time.sleep(PROMOTE_PAUSE_S)
            else:
                return

    def remove_member(self, urls: Sequence[str], member_id: MemberId) -> None:
        """Take a member off the list; being off already is success."""

        def remove(client: Client) -> None:
            if any(member.member_id == member_id for member in client.member_list()):
                client.member_remove(member_id)

        self._change(urls, remove)

    def update(self, urls: Sequence[str], member_id: MemberId, peer_url: str) -> None:
        """Replace the peer address of a member."""
        self._change(urls, lambda client: client.member_update(member_id, [peer_url]))

    def list_members(self, urls: Sequence[str]) -> tuple[Member, ...]:
        """Return the current member list from whichever member answers.

        Raises:
            Retry: if none does.
        """
        for url in urls:
            members = self._ask(url, cluster_view.read_current)
            if members is not None:
                return members
        raise Retry("no member answers")

    def transfer_leadership(self, leader_url: str, transferee: MemberId) -> None:
        """Ask the Raft leader to hand over."""
        self._change([leader_url], lambda client: client.move_leader(transferee))

    def read_member_lists(self, urls: Sequence[str]) -> Mapping[str, frozenset[MemberId] | None]:
        """Return the ids that each member lists by itself, `None` for a silent one."""

        def ask(url: str) -> frozenset[MemberId] | None:
            members = self._ask(url, lambda client: client.member_list(linearizable=False))
            return None if members is None else frozenset(MemberId(m.member_id) for m in members)

        return cluster_view.ask_all(urls, ask)

    def list_full(self, view: ClusterView) -> frozenset[str]:
        """Return the names of the voters whose disks have refused a write."""
        names = {voter.client_urls[0]: voter.name for voter in view.voters if voter.is_reachable}
        is_full = cluster_view.ask_all(
            list(names), lambda url: self._ask(url, cluster_view.is_disk_full)
        )
        return frozenset(name for url, name in names.items() if is_full[url])

    def is_locked(self, url: str) -> bool:
        """Whether a member in plain http wants to know who asks, which only a certificate could tell."""

        def ask(client: Client) -> bool:
            try:
                client.range(_ANY_READ)
            except RequestError as error:
                return "user name is empty" in error.message
            return False

        return url.startswith("http://") and bool(self._ask(url, ask))

    def read_revision(self, urls: Sequence[str]) -> int:
        """Return the revision of the key space, 0 if no member answers."""
        for url in urls:
            revision = self._ask(url, ask_revision)
            if revision is not None:
                return revision
        return 0

    def keep_access(self, urls: Sequence[str], access: Access) -> None:
        """Make users, roles and the switch what they should be. Safe to repeat.

        Raises:
            Retry: not done, or not wholly.
        """
        self._change(urls, lambda client: users.keep_access(client, access))

    def read_auth(self, view: ClusterView, expected: Access) -> AuthState | None:
        """Return the users and roles that this access concerns; `None` if no member says."""
        for url in order_urls(view):
            if state := self._ask(url, lambda client: users.read_state(client, expected.users)):
                revision = state.revision or member_metrics.read_gauge(  # for etcd 3.4
                    member_metrics.fetch(url, self.tls), "etcd_debugging_auth_revision"
                )
                return replace(state, revision=revision)
        return None

    def list_disconnected(self, view: ClusterView, listen_s: float) -> frozenset[MemberId]:
        """Return the members that the Raft leader neither reaches nor hears from for a while.

        A member that takes no connections may still make its own, and replicate through those.
        """
        leaders = (one for one in view.voters if one.member_id == view.leader_id)
        url = next((url for one in leaders for url in one.client_urls), "")
        first = member_metrics.fetch(url, self.tls)
        connected = member_metrics.list_active_peers(first) | {view.leader_id}
        lost = {one.member_id for one in view.members} - connected
        if not lost or not member_metrics.read_gauge(first, "etcd_server_is_leader"):
            return frozenset()
        time.sleep(listen_s)
        second = member_metrics.fetch(url, self.tls)
        if not member_metrics.read_gauge(second, "etcd_server_is_leader"):
            return frozenset()
        before, after = map(member_metrics.count_received_bytes, (first, second))
        return frozenset(one for one in lost if after.get(one) == before.get(one))

    def list_untimely(self, urls: Sequence[str]) -> frozenset[str]:
        """Return the URLs whose handshakes fail because a certificate has expired or is not valid yet."""
        has_certificate = self._certificate.is_file()
        return cluster_view.list_untimely(self._connect, urls if has_certificate else ())

    def save_snapshot(self, url: str, write: Callable[[bytes], object]) -> int:
        """Stream a snapshot of this member; return its size in bytes."""
        try:
            with self._connect(url, SNAPSHOT_TIMEOUT_S) as client:
                return client.snapshot(write)
        except KvClientError as error:
            raise Retry(f"no snapshot: {error}") from error

    def _change(self, urls: Sequence[str], change: Callable[[Client], object]) -> None:
        """Try a change at one member after the other until one carries it out.

        Raises:
            Retry: with the last refusal or failure.
        """
        problem = "no member answers"
        for url in urls:
            try:
                with self._connect(url, CHANGE_TIMEOUT_S) as client:
                    change(client)
                    return
            except RequestError as error:
                text = error.message.removeprefix("etcdserver: ")
                problem = PLAIN.get(text, text)
            except KvClientError as error:
                problem = PLAIN.get(error.message.removeprefix("etcdserver: "), str(error))
        raise Retry(problem)


def _describe_failed_promotion(error: KvClientError) -> str:
    text = cluster_view.reword(error.message)
    return PLAIN.get(error.message) or (
        MAY_TAKE_OVER.format(text) if is_unanswered(error) else text
    )


def order_urls(view: ClusterView | None) -> tuple[str, ...]:
    """Return the voters' client URLs, the Raft leader's first: it answers without a detour."""
    if view is None:
        return ()
    voters = sorted(
        (voter for voter in view.voters if voter.is_reachable),
        key=lambda voter: (voter.member_id != view.leader_id, voter.name),
    )
    return tuple(url for voter in voters for url in voter.client_urls)


def read_roles(client: Client, names: Collection[str] | None = None) -> dict[str, Sequence[str]]:
    """Return the roles of all users, or of those among the names."""
    found = (name for name in client.user_list() if names is None or name in names)
    return {name: client.user_get(name) for name in sorted(found)}


def ask_revision(client: Client) -> int:
    """Return the revision that a member has applied, 0 if it wants to know first who asks."""
    try:
        answer = client.call(b"/etcdserverpb.KV/Range", _ANY_READ, messages.RangeResponse)
    except RequestError:
        return 0
    return answer.header.revision if answer.header else 0
