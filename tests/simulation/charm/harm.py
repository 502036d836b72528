"""The invariant behind the charm's guard, judged by the true state of the cluster and not by the facts."""

from copy import deepcopy

from etcd_charm.cluster.steps import BeginRepair, RemoveMember, RestartMember, SetDataAside


def check_harmless(unit, step, claim, clusters):
    """No step that the charm takes on its own costs the quorum, or the data of a listed member."""
    if isinstance(step, RemoveMember):
        for cluster in clusters:
            assert not needs(cluster, step.member_id), f"{unit.name}: {step} costs the quorum"
    cluster = unit.cluster
    if cluster is None or claim is None or unit.data_token != claim.token:
        return
    if isinstance(step, SetDataAside):
        own = cluster.members.get(unit.member_id)
        is_own = own is not None and own.name == unit.name.replace("/", "")
        assert not is_own, f"{unit.name} moves the data of its listed member"
    voters = sum(not member.is_learner for member in cluster.members.values())
    if isinstance(step, BeginRepair | SetDataAside) or (
        isinstance(step, RestartMember) and voters > 2
    ):
        assert not needs(cluster, unit.member_id), f"{unit.name}: {step} costs the quorum"


def needs(cluster, member_id):
    """Whether a cluster that serves would lose its quorum without a member."""
    if member_id not in cluster.members or not cluster.accepts_writes():
        return False
    without = deepcopy(cluster)
    without.members[member_id].is_running = False
    return not without.has_quorum()
