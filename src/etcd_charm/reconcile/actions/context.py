"""What the handlers of actions share."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import ops

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import ClusterView, Facts, MemberView, name_member
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.reconciler import Reconciler
from etcd_charm.reconcile.relations.endpoints import find_peer_relation
from etcd_charm.workload.engines.interface import Fingerprint
from etcd_charm.workload.interfaces import Maintenance, Workload
from etcdwire.data_classes import frozen

HOME = Path("/home/ubuntu")
_SIZE_STEP = 1024
RESULT_BYTES_MAX = 100_000
COMMAND_COLUMNS = 75
"""Juju prints `  cmd: ` in front, and folds at the last blank if that is beyond column 80."""


class ActionRefused(Exception):  # noqa: N818 - the action's own word
    """The action cannot do this; the message is for the operator."""


@frozen
class ActionContext:
    """What a handler works with."""

    charm: ops.CharmBase
    reconciler: Reconciler
    workload: Workload
    needs_goal_state: bool = True

    def observe(self) -> tuple[JujuFacts, Facts]:
        """Look at Juju and the cluster."""
        juju = self.reconciler.observer.read_juju(needs_goal_state=self.needs_goal_state)
        return juju, self.reconciler.hook.observe(juju)

    def probe(self) -> tuple[JujuFacts, Facts]:
        """Look at Juju and the cluster, and send each member requests that change nothing."""
        juju, facts = self.observe()
        errors = self.workload.api.find_internal_errors(facts.view) if facts.view else {}
        peers = tuple(
            replace(peer, internal_error=errors.get(name_member(peer.unit), ""))
            for peer in facts.peers
        )
        own = errors.get(name_member(facts.unit), "")
        engine = replace(facts.engine, process=replace(facts.engine.process, internal_error=own))
        return juju, replace(facts, peers=peers, engine=engine)

    def reconcile(self, *, is_pausing: bool = False) -> str:
        """Reconcile this unit; return what kept it from that, if anything did.

        A disk that fails ends a hook with an error. An action has recorded something by then, and has to
        take it back or to say so.
        """
        try:
            return self.reconciler.run(is_pausing=is_pausing)
        except OSError as error:
            return str(error)

    def carry_out(self) -> None:
        """Reconcile this unit with what the action has recorded.

        Raises:
            ActionRefused: that could not be done now; hooks repeat it.
        """
        obstacle = self.reconcile()
        if obstacle:
            raise ActionRefused(
                f"recorded, but not done on {self.charm.unit.name} yet: {obstacle}"
            )

    def read_roles(self, facts: Facts) -> Mapping[str, Sequence[str]]:
        """Return the roles of each user of the cluster.

        Raises:
            Retry: the cluster does not answer.
        """
        if facts.view is None or not facts.view.has_quorum:
            raise Retry("the cluster has no quorum")
        urls, maintenance = list_urls(facts.view), self.workload.maintenance
        return maintenance.read_roles(urls, maintenance.list_users(urls))

    def lead(self, juju: JujuFacts) -> ops.RelationDataContent:
        """Return the application's databag.

        Raises:
            ActionRefused: this unit does not lead.
        """
        relation = find_peer_relation(self.charm.model)
        if not juju.is_leader or relation is None:
            raise ActionRefused(f"run this on the leader: juju run {self.charm.app.name}/leader …")
        return relation.data[self.charm.app]


def demand_view(facts: Facts) -> ClusterView:
    """Return the cluster.

    Raises:
        ActionRefused: no member answers, or there is no quorum.
    """
    if facts.view is None:
        raise ActionRefused("no member answers: see juju status")
    if not facts.view.has_quorum:
        raise ActionRefused("the cluster has no quorum: see the action health")
    return facts.view


def demand_allowed(facts: Facts, work: Work) -> None:
    """Refuse work that an operation under way forbids.

    Raises:
        Retry: names the operation.
    """
    if facts.operation is not None and facts.forbids(work):
        name = facts.operation.name
        raise Retry(f"a {name} is under way: run this again when the cluster is healthy")


def demand_filled(facts: Facts) -> None:
    """Refuse what needs the keys or the users of a standby that has only a part of them.

    Raises:
        Retry: it is being filled.
    """
    if facts.view is not None and facts.view.is_being_filled:
        raise Retry("this standby is still being filled: see juju status")


def find_member(view: ClusterView, text: str) -> MemberView:
    """Return a member by its name, its unit's name or its id.

    Raises:
        ActionRefused: there is none.
    """
    for member in view.members:
        if text in (member.name, f"{member.member_id:x}") or text.replace("/", "") == member.name:
            return member
    names = ", ".join(member.name or f"{member.member_id:x}" for member in view.members)
    raise ActionRefused(f"there is no member {text!r}: {names}")


def limit_lines(lines: Sequence[str]) -> str:
    """Return lines as one result; those at the end are counted if there are too many.

    Results are arguments of a program, and Linux passes no argument above 128 KiB.
    """
    kept, size = 0, 0
    while kept < len(lines) and size + len(lines[kept].encode()) < RESULT_BYTES_MAX:
        size += len(lines[kept].encode()) + 1
        kept += 1
    left = len(lines) - kept
    return "\n".join([*lines[:kept], *([f"… and {left} more"] if left else [])])


def add_warnings(event: ops.ActionEvent, *warnings: str) -> None:
    """Set the result `warning` to those that are not empty."""
    if any(warnings):
        event.set_results({"warning": "\n".join(filter(None, warnings))})


def say_copy(unit: str, path: Path) -> dict[str, str]:
    """Return the command that fetches a file from a unit, so that it can be pasted.

    `juju run` prints results as YAML, which folds a line at a blank beyond 80 columns. A text that
    ends with a line break is not folded.
    """
    shown = path.relative_to(HOME) if path.is_relative_to(HOME) else path
    command = f"juju scp {shlex.quote(f'{unit}:{shown}')} ."
    return {"cmd": command if len(command) <= COMMAND_COLUMNS else f"{command}\n"}


def say_parameter(name: str, text: str) -> str:
    """Return a parameter as an operator types it.

    `juju run` reads parameters as YAML, and takes `1234` and a hexadecimal `12e4` for numbers.
    """
    try:
        float(text)
    except ValueError:
        return f"{name}={text}"
    return f"""{name}={text}, which looks like a number: type {name}='"{text}"'"""


def name_of(member: MemberView) -> str:
    """Return how a member is called in messages."""
    return member.name or f"{member.member_id:x}"


def list_urls(view: ClusterView) -> list[str]:
    """Return the client URLs of the voters that answer, the Raft leader's first."""
    voters = sorted(
        (voter for voter in view.voters if voter.is_reachable),
        key=lambda voter: (voter.member_id != view.leader_id, voter.name),
    )
    return [url for voter in voters for url in voter.client_urls[:1]]


def hash_at(members: Maintenance, url: str, revision: int) -> Fingerprint:
    """Return a hash over a member's data at a revision, or at the present one.

    etcd refuses the very revision that was compacted, which is the present one of an idle cluster.
    """
    try:
        return replace(members.hash_data(url, revision), revision=revision)
    except Retry:
        return members.hash_data(url, 0)


def format_size(size_bytes: int) -> str:
    """Return a size as `ls -h` prints it: rounded up, one letter."""
    if size_bytes < _SIZE_STEP:
        return str(size_bytes)
    size = float(size_bytes)
    for letter in "KMG":
        size /= _SIZE_STEP
        if size < _SIZE_STEP or letter == "G":
            break
    return f"{-(-int(size * 10) // 10)}{letter}"
