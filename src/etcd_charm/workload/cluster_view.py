"""Health of the cluster, as its members report it.

A slow member is not a lost one. Who is dead takes no connection, which shows at once; whoever takes one
has some seconds for each answer. Without a leader no quorum can answer, so none is asked then.
Clients and members may use different networks, so a member that answers may yet be cut off.

Each member is asked over one connection: on a busy machine the handshakes are what takes the time.
"""

import re
import socket
import struct
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from typing import TypedDict, TypeVar
from urllib.parse import urlsplit

from etcd_charm.cluster.facts import ClusterView, MemberId, MemberView, StandbyView
from etcd_charm.workload.machine.state import AbsenceState, StatePart
from etcdwire.data_classes import frozen
from etcdwire.own_services.samples import SAMPLES_PATH, SamplesRequest, SamplesResponse
from etcdwire.own_services.standby import (
    SERVICE,
    StandbyStatusRequest,
    StandbyStatusResponse,
    is_stop_mark,
)
from etcdwire.soundness import LOG_SYNC_STALLED
from kvclient import Client, KvClientError, Member, MemberStatus, RequestError
from kvclient.methods.maintenance import Alarm

CONNECT_S = 1.0
"""A machine takes a connection at once, however busy its programs are."""
ANSWER_S = 5.0
"""For each answer. Only a process that hangs costs all of it."""
UNREADABLE_PHASES = ("copying", "retired")
"""Clusters in these phases have a quorum and no present data, so they refuse reads."""
TAKES_WRITES = ("", "primary")
WITH_LASTING_USERS = ("following", "handing-over")
"""In the other phases users of another cluster may take the place of the present ones."""
QUORUM_KEY = b"\0"
"""Read only to learn whether a quorum answers; it never exists."""
RECENT_MS = 30_000
"""A member takes a sample of itself every five seconds."""
_TCP_INFO = struct.Struct("=68xI")
"""Linux's `struct tcp_info` up to `tcpi_rtt`, which is in microseconds."""
_UNTIMELY = re.compile(r"certificate[ _](has expired|expired|is not yet valid)", re.IGNORECASE)
PROBES_MAX = 32
"""Threads for asking members in parallel; a cluster has at most seven voters or so."""
OWN_WORDS = (
    (
        (
            "stop all members, move their data directories away, and start them without --follow, from a "
            "snapshot if you have one (`raftkvctl snapshot restore`). One of them"
        ),
        "reset the option follow, and run the action restore. Until then one of the units",
    ),
    ("`raftkvctl standby promote --force`", "the action promote with force=true"),
    ("`standby promote --force`", "the action promote with force=true"),
    (
        "`raftkvctl standby retire` gives it up",
        "reset the option to keep it; `raftkvctl standby retire` on a unit gives it up",
    ),
    ("`standby status`", "juju status"),
    ("raftkvctl standby status shows", "juju status shows"),
    ("`etcdctl alarm disarm`", "the action alarm-disarm (without Juju: etcdctl alarm disarm)"),
    ("--quota-backend-bytes", "option quota"),
    ("--follow-trusted-ca-file", "ca-certificate in the secret of the option follow"),
    (
        "--follow-cert-file and --follow-key-file",
        "certificate and private-key in the secret of the option follow",
    ),
    ("--follow", "the option follow"),
)
"""What the engine advises those who run it by hand, and the same for an operator of the charm."""

Connect = Callable[[str, float], Client]
"""Makes a client for a URL, whose calls have so many seconds."""
_Question = TypeVar("_Question")
_Answer = TypeVar("_Answer")


class _StandbyFields(TypedDict, total=False):
    """Fields of a `ClusterView`."""

    standby: StandbyView
    follow_problem: str
    is_promoted: bool


@frozen
class _Said:
    """What one member says; what it did not come to say is missing."""

    round_trip_ms: int = 0
    """0 if it takes no connection."""
    status: MemberStatus | None = None
    standby: StandbyStatusResponse | None = None
    has_auth: bool = False
    """Whether users count; only asked where that is not for the charm to decide."""
    members: tuple[Member, ...] = ()
    is_current: bool = False
    """That list was read through a quorum."""
    error: str = ""

    @property
    def cluster_id(self) -> int:
        """0 if it has not answered."""
        return self.status.cluster_id if self.status else 0


@frozen
class Marks:
    """What tells this cluster from another one, which may have got the address of a lost member."""

    own_urls: tuple[str, ...]
    ids: frozenset[int]
    """Of its members, and of itself."""

    def fit(self, url: str, said: _Said) -> bool:
        """Whether an answer is this cluster's. With TLS no other one lets the charm in."""
        if url in self.own_urls or url.startswith("https://"):
            return True
        return said.status is not None and bool(
            {said.status.member_id, said.cluster_id} & self.ids
        )


def probe(connect: Connect, urls: Sequence[str], marks: Marks) -> ClusterView | None:
    """Return the cluster as seen now, or `None` if no member answers."""
    said = ask_all(urls, lambda url: _ask_member(connect, url))
    ours = (one for url, one in said.items() if marks.fit(url, one))
    with_list = [one for one in ours if one.members]
    if not with_list:
        return None
    best = next((one for one in with_list if one.is_current), with_list[0])
    announced = [member.client_urls[0] for member in best.members if member.client_urls]
    more = [url for url in announced if url not in said]
    said |= ask_all(more, lambda url: _ask_member(connect, url))
    if best.is_current:  # the others may have been asked just before an election ended
        early = [url for url, one in said.items() if one.status and not one.status.leader_id]
        said |= ask_all(early, lambda url: _ask_member(connect, url))
    foreign = {url for url in announced if said[url].cluster_id not in (0, best.cluster_id)}
    present = {url: _Said() if url in foreign else said[url] for url in announced}
    answers = [one.status for one in present.values() if one.status is not None]
    leader = next((status.leader_id for status in answers if status.leader_id), 0)
    awake = [url for url, one in present.items() if one.status is not None]
    alarms = _read_alarms(connect, awake) if leader else ()
    names = {member.member_id: member.name for member in best.members}
    return ClusterView(
        cluster_id=answers[0].cluster_id if answers else 0,
        members=tuple(_view_member(member, present, best) for member in best.members),
        leader_id=MemberId(leader),
        has_quorum=best.is_current and bool(leader),
        version=min((status.version for status in answers), default=""),
        alarms=tuple(_describe_alarm(alarm, names) for alarm in alarms),
        is_fenced=any(is_fence(alarm) and alarm.member_id not in names for alarm in alarms),
        round_trip_ms=max((present[url].round_trip_ms for url in awake), default=0),
        is_empty=bool(answers) and all(status.revision == 1 for status in answers),
        revision=max((status.revision for status in answers), default=0),
        term=max((status.raft_term for status in answers), default=0),
        foreign_urls=frozenset(foreign),
        rival_urls=frozenset(
            url for url in urls if marks.fit(url, said[url]) and _is_rival(said[url], best)
        ),
        **_describe_standby(list(present.values())),
    )


def _is_rival(one: _Said, best: _Said) -> bool:
    """Whether two members belong to different clusters. A forced start keeps the cluster ID."""
    if one.status is None or best.status is None:
        return False
    if one.cluster_id != best.cluster_id:
        return True
    shared = {m.member_id for m in one.members} & {m.member_id for m in best.members}
    are_apart = not {one.status.member_id, best.status.member_id} <= shared
    return one.is_current and are_apart and one.status.leader_id != best.status.leader_id


def note_quorum(part: StatePart[AbsenceState], view: ClusterView, now_s: int) -> None:
    """Remember since when the quorum has been missing."""
    if view.has_quorum == bool(part.load().no_quorum_since_s):
        part.note(no_quorum_since_s=0 if view.has_quorum else now_s)


def _ask_member(connect: Connect, url: str) -> _Said:
    said = _Said(measure(url))
    if not said.round_trip_ms:
        return said
    try:
        with connect(url, ANSWER_S) as client:
            status = client.status()
            said = replace(said, status=status, standby=read_standby(client))
            said = replace(said, members=client.member_list(linearizable=False))
            if status.leader_id:
                if said.standby is not None and said.standby.phase in WITH_LASTING_USERS:
                    said = replace(said, has_auth=client.auth_status().enabled)
                members = read_current(client, said.standby)
                said = replace(said, members=members, is_current=True)
    except (KvClientError, OSError) as error:
        return replace(said, error=str(error))
    return said


def read_current(
    client: Client, standby: StandbyStatusResponse | None = None
) -> tuple[Member, ...]:
    """Return the member list as a quorum has it.

    etcd 3.4 always answers the list as it knows it. A read through the quorum before it makes
    that current, and fails where there is no quorum.
    """
    if not _refuses_reads(standby):
        try:
            client.get(QUORUM_KEY)
        except KvClientError:
            if not _refuses_reads(read_standby(client)):  # the phase may have changed just now
                raise
    return client.member_list(linearizable=True)


def _refuses_reads(standby: StandbyStatusResponse | None) -> bool:
    return standby is not None and standby.phase in UNREADABLE_PHASES


def read_standby(client: Client) -> StandbyStatusResponse | None:
    """Ask a member whether its cluster takes writes; etcd's always does."""
    path = SERVICE + b"StandbyStatus"
    try:
        return client.call(path, StandbyStatusRequest(), StandbyStatusResponse)
    except RequestError:
        return None


def is_disk_full(client: Client) -> bool:
    """Ask a member whether its disk is full, by its last sample and its own clock.

    etcd has no samples, and exits on a full disk.
    """
    try:
        now_ms = client.call(SAMPLES_PATH, SamplesRequest(0, 1), SamplesResponse).now_ms
        now_ms = now_ms or int(time.time() * 1000)
        recent = SamplesRequest(now_ms - RECENT_MS, now_ms)
        samples = client.call(SAMPLES_PATH, recent, SamplesResponse).samples
    except RequestError:
        return False
    return bool(samples) and samples[-1].is_disk_full


def _read_alarms(connect: Connect, urls: Sequence[str]) -> Sequence[Alarm]:
    """Return the raised alarms as any member knows them."""
    for url in urls:
        with suppress(KvClientError, OSError), connect(url, ANSWER_S) as client:
            return client.alarm_list()
    return ()


def is_fence(alarm: Alarm) -> bool:
    """Whether an alarm looks like the one by which a standby stops an etcd."""
    return alarm.kind == "CORRUPT" and is_stop_mark(alarm.member_id)


def _describe_alarm(alarm: Alarm, names: Mapping[int, str]) -> str:
    if is_stop_mark(alarm.member_id) and alarm.member_id not in names:
        return f"{alarm.kind} by the promotion of a standby: no data is damaged"
    return f"{alarm.kind} at {names.get(alarm.member_id) or f'{alarm.member_id:x}'}"


def reword(text: str) -> str:
    """Return advice of the engine with options and actions in the place of flags and commands."""
    for theirs, ours in OWN_WORDS:
        text = text.replace(theirs, ours)
    return text


def _describe_standby(said: Sequence[_Said]) -> _StandbyFields:
    """Return the part of a cluster that takes no writes, as the member knows that reads the primary.

    A member that is cut off from a quorum may have missed a promotion or a retirement.
    """
    led = [one for one in said if one.status is not None and one.status.leader_id]
    answers = [one.standby for one in led or said if one.standby is not None]
    known = sorted(answers, key=lambda answer: not (answer.is_reader or answer.error))
    if not known:
        return {}
    first = known[0]
    if first.phase in TAKES_WRITES:
        return {"follow_problem": reword(first.error), "is_promoted": bool(first.promoted_at)}
    revision = first.header.revision if first.header else 0
    view = StandbyView(
        first.phase,
        first.other.partition(",")[0],
        max(first.source_revision - revision, 0),
        first.lag_ms,
        reword(first.error),
        has_auth=all(one.has_auth for one in said if one.standby is not None),
    )
    return {"standby": view}


def _view_member(member: Member, said: Mapping[str, _Said], best: _Said) -> MemberView:
    own = said[member.client_urls[0]] if member.client_urls else _Said()
    status = own.status
    is_itself = status is not None and status.member_id == member.member_id
    return MemberView(
        member_id=MemberId(member.member_id),
        name=member.name,
        peer_urls=tuple(member.peer_urls),
        client_urls=tuple(member.client_urls),
        is_learner=member.is_learner,
        is_reachable=is_itself,
        is_slow=status is None and bool(own.round_trip_ms),
        has_untimely_certificate=bool(_UNTIMELY.search(own.error)),
        # A learner of etcd reads through no quorum, however well it follows.
        is_cut_off=is_itself and best.is_current and not (own.is_current or member.is_learner),
        is_unsound=status is not None
        and is_itself
        and any(one.startswith(LOG_SYNC_STALLED) for one in status.errors),
        applied_index=status.raft_applied_index if status is not None and is_itself else 0,
        db_size_bytes=status.db_size_bytes if status is not None and is_itself else 0,
        db_in_use_bytes=status.db_size_in_use_bytes if status is not None and is_itself else 0,
    )


def ask_all(
    questions: Sequence[_Question], ask: Callable[[_Question], _Answer]
) -> dict[_Question, _Answer]:
    """Ask members in parallel; each call has its own deadline, so the whole has one too."""
    if not questions:
        return {}
    with ThreadPoolExecutor(max_workers=min(len(questions), PROBES_MAX)) as pool:
        return dict(zip(questions, pool.map(ask, questions), strict=True))


def list_untimely(connect: Connect, urls: Sequence[str]) -> frozenset[str]:
    """Return the URLs whose handshakes fail for the dates of a certificate."""
    said = ask_all(urls, lambda url: _ask_member(connect, url))
    return frozenset(url for url in urls if _UNTIMELY.search(said[url].error))


def list_reached(urls: Sequence[str]) -> frozenset[str]:
    """Return the URLs that take a connection."""
    return frozenset(url for url, took_ms in ask_all(urls, measure).items() if took_ms)


def measure(url: str) -> int:
    """Return the round trip to a member in milliseconds, rounded up; 0 if it takes no connection.

    The kernel times the handshake. Our own clock would also count waits for DNS and for the CPU.
    """
    parts = urlsplit(url)
    try:
        address = (parts.hostname or "", parts.port or 0)
        with socket.create_connection(address, timeout=CONNECT_S) as connection:
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    except OSError:
        return 0
    round_trip_us: int = _TCP_INFO.unpack(info)[0]
    return round_trip_us // 1000 + 1
