"""Which member a snapshot is taken from."""

from etcd_charm.cluster.facts import DataState, Facts, name_member


def would_read_other_files(facts: Facts) -> bool:
    """Whether this unit's etcd has lost its files. It would send what is in their place, or crash."""
    return facts.settings.engine == "etcd" and facts.engine.manual.has_lost_files


def choose_source(facts: Facts) -> str:
    """Return the client URL of a healthy voter that has every write, or "" if there is none.

    This unit's own member is the first choice, and the Raft leader the last.
    """
    view, own = facts.view, facts.member
    if view is None or not view.has_quorum:
        return ""
    damaged = [facts.unit] if facts.engine.data is not DataState.OURS else []
    failing = set(map(name_member, (*damaged, *facts.internal_errors)))
    usable = [
        voter
        for voter in view.voters
        if voter.is_reachable and not voter.is_cut_off and voter.member_id not in facts.diverged
        if not (voter == own and would_read_other_files(facts))
    ]
    usable.sort(
        key=lambda one: (
            one.name in failing or one.is_full,
            one != own,
            one.member_id == view.leader_id,
        )
    )
    if not usable:
        return ""
    return facts.serving_url if usable[0] == own else usable[0].client_urls[0]
