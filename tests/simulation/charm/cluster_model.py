"""An engine's cluster as the charm can see it: members, votes, quorum. No log.

Its data is the set of acknowledged writes: they last as long as a quorum does.

It refuses what etcd refuses: a second learner, a promotion of a learner that has not caught up, a
change without a quorum, a removal after which the started voters would be no majority.
"""

from dataclasses import dataclass, field

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import NO_MEMBER, ClusterView, MemberId, MemberView
from etcd_charm.cluster.urls import host_of

CLOSED_PORT = 7001
"""A firewall between the machines lets no connection through to it."""


def is_closed(url: str) -> bool:
    return url.endswith(f":{CLOSED_PORT}")


@dataclass
class Member:
    member_id: MemberId
    peer_url: str
    name: str = ""
    is_learner: bool = False
    is_running: bool = False
    contacts_until_caught_up: int = 0
    has_tls: bool = True
    """Whether it speaks TLS to clients."""
    listens: frozenset[str] = frozenset()
    """Where it listens; empty while nobody cares, which stands for its announced address."""
    is_cut_off: bool = False
    """Clients reach it, and other members do not."""
    is_unsound: bool = False
    election_ms: int = 1000
    is_astray: bool = False
    """It answers the only voter where that was, behind the firewall, until one of them restarts."""

    @property
    def client_url(self) -> str:
        url = f"{host_of(self.peer_url)}:2379"
        return url if self.has_tls else url.replace("https", "http")

    @property
    def is_found(self) -> bool:
        """Whether the others find it where it is announced."""
        is_there = not self.listens or self.peer_url in self.listens
        return self.is_running and is_there and not (self.is_cut_off or is_closed(self.peer_url))


@dataclass
class Cluster:
    """One cluster that was founded; `history` names every change for a failing seed's report."""

    cluster_id: int
    members: dict[MemberId, Member] = field(default_factory=dict)
    removed: set[MemberId] = field(default_factory=set)
    history: list[str] = field(default_factory=list)
    next_id: int = 1
    has_auth: bool = False
    writes: set[int] = field(default_factory=set)
    replaced: set[int] = field(default_factory=set)
    """Writes that an operator gave up by restoring an older snapshot."""
    first_revision: int = 5
    forced_starts: int = 0
    """Each begins a new term, of which the members that it removed never hear."""
    sync_ms: int = 0
    """How long the disks take. A member whose election timeout is no longer gives up each election."""

    @property
    def revision(self) -> int:
        return self.first_revision + len(self.writes)

    def has_quorum(self) -> bool:
        voters = [m for m in self.members.values() if not m.is_learner]
        found = sum(m.is_found and m.election_ms > self.sync_ms for m in voters)
        return found > len(voters) // 2 or (len(voters) == 1 and voters[0].is_running)

    def accepts_writes(self) -> bool:
        """Whether a client that tries all members gets a write acknowledged."""
        return self.leader() != NO_MEMBER and self.lets_in()

    def lets_in(self) -> bool:
        """Whether a member can tell who asks, or need not."""
        members = self.members.values()
        return not self.has_auth or any(m.has_tls for m in members if m.is_running)

    def leader(self) -> MemberId:
        voters = [m for m in self.members.values() if not m.is_learner and not m.is_cut_off]
        running = [m.member_id for m in voters if m.is_running]
        return min(running) if running and self.has_quorum() else NO_MEMBER

    def view(self) -> ClusterView:
        members = tuple(
            MemberView(
                member_id=m.member_id,
                name=m.name,
                peer_urls=(m.peer_url,),
                client_urls=(m.client_url,) if m.name else (),
                is_learner=m.is_learner,
                is_reachable=m.is_running,
                is_cut_off=m.is_running and m.is_cut_off and self.has_quorum(),
                is_unsound=m.is_running and m.is_unsound,
            )
            for m in self.members.values()
        )
        return ClusterView(
            self.cluster_id,
            members,
            self.leader(),
            self.has_quorum(),
            "3.4.36",
            revision=self.revision,
        )

    def _demand_quorum(self) -> None:
        if not self.has_quorum():
            raise Retry("no quorum")

    def _fresh_id(self) -> MemberId:
        self.next_id += 1
        return MemberId(self.cluster_id * 1000 + self.next_id)

    def found(self, name: str, peer_url: str) -> MemberId:
        member_id = self._fresh_id()
        self.members[member_id] = Member(member_id, peer_url, name, is_running=True)
        return member_id

    def add_learner(self, peer_url: str, slowness: int) -> None:
        self._demand_quorum()
        if any(m.peer_url == peer_url for m in self.members.values()):
            return
        if any(m.is_learner for m in self.members.values()):
            raise Retry("too many learner members in cluster")
        member_id = self._fresh_id()
        self.members[member_id] = Member(
            member_id, peer_url, is_learner=True, contacts_until_caught_up=slowness
        )
        self.history.append(f"add {member_id} {peer_url}")

    def promote(self, member_id: MemberId) -> None:
        self._demand_quorum()
        member = self.members.get(member_id)
        if member is None or not member.is_learner:
            return
        is_hidden = all(is_closed(m.peer_url) for m in self.members.values() if not m.is_learner)
        if not member.is_running or member.is_astray or is_hidden:
            raise Retry("can only promote a learner member which is in sync with leader")
        if member.contacts_until_caught_up > 0:
            member.contacts_until_caught_up -= 1
            raise Retry("can only promote a learner member which is in sync with leader")
        member.is_learner = False
        self.history.append(f"promote {member_id}")

    def remove(self, member_id: MemberId) -> None:
        self._demand_quorum()
        member = self.members.get(member_id)
        if member is None:
            return
        rest = [m for m in self.members.values() if not m.is_learner and m is not member]
        running = sum(m.is_running for m in rest)
        if not member.is_learner and running <= len(rest) // 2:
            raise Retry("re-configuration failed due to not enough started members")
        del self.members[member_id]
        member.is_running = False
        self.removed.add(member_id)
        self.history.append(f"remove {member_id} {member.name}")

    def keep_auth(self, *, enabled: bool) -> None:
        self._demand_quorum()
        if not self.lets_in():
            raise Retry("user name is empty")
        self.has_auth = enabled

    def update(self, member_id: MemberId, peer_url: str) -> None:
        self._demand_quorum()
        mover = self.members[member_id]
        if is_closed(mover.peer_url) and not mover.is_learner:
            for member in self.members.values():
                member.is_astray = member.is_learner
        mover.peer_url = peer_url
        self.history.append(f"update {member_id}")
