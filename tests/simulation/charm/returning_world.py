"""A `World` in which the storage of units that were removed by force comes back with new units."""

from dataclasses import replace

from etcd_charm.cluster.facts import EngineFacts, Facts, MemberId, UnitName, name_member
from etcd_charm.cluster.operations.rebuild.decisions import find_outlived
from etcd_charm.cluster.operations.rebuild.state import LogPosition
from etcd_charm.cluster.steps import (
    ForceAlone,
    Plan,
    SetDataAside,
    StartMember,
    Step,
    StopForRebuild,
)
from tests.kit.charm_facts import change_engine
from tests.simulation.charm.actors import OpenHook, Unit
from tests.simulation.charm.cluster_model import Cluster
from tests.simulation.charm.world import World


class ReturningWorld(World):
    """There is one cluster. A member that a rebuild has given up must never start again."""

    def __init__(self, seed: int, *, votes_elsewhere: bool) -> None:
        """``votes_elsewhere``: whether a member counts at a new address, as one of etcd does."""
        super().__init__(seed, leader_hears_itself=seed % 2 == 0)
        self.votes_elsewhere = votes_elsewhere
        self.homeless: set[UnitName] = set()
        """Units that have not taken up the data that came with their storage."""
        self.outlived: dict[UnitName, str] = {}
        """What is noted on each unit's storage."""
        self.given_up: dict[MemberId, int] = {}
        """Members that a rebuild left out, and the last term that they knew."""
        self.term = 2

    @property
    def cluster(self) -> Cluster:
        (only,) = self.clusters
        return only

    def list_detached(self) -> list[Unit]:
        """Return the units that are gone, and whose storage nobody has."""
        return [unit for unit in self.units.values() if unit.is_dead and unit.cluster is not None]

    def attach(self, former: Unit) -> Unit:
        """Type `juju add-unit --attach-storage`."""
        unit = self.add_unit()
        self.trace.append(f"{unit.name} gets the storage of {former.name}")
        unit.cluster, unit.member_id = former.cluster, former.member_id
        unit.data_token, former.cluster = former.data_token, None
        self.outlived[unit.name] = self.outlived.pop(former.name, "")
        self.homeless.add(unit.name)
        return unit

    def read_engine(self, unit: Unit, token: str) -> EngineFacts:
        found = super().read_engine(unit, token)
        rebuild = replace(found.rebuild, outlived=self.outlived.get(unit.name, ""))
        return change_engine(found, is_homeless=unit.name in self.homeless, rebuild=rebuild)

    def _execute(self, unit: Unit, step: Step, facts: Facts) -> None:
        if isinstance(step, (StartMember, ForceAlone)):
            assert unit.member_id not in self.given_up, f"{unit.name} starts on data given up"
        if isinstance(step, (StartMember, ForceAlone, SetDataAside)):
            self.homeless.discard(unit.name)
        former = set(self.cluster.members) if isinstance(step, ForceAlone) else set()
        super()._execute(unit, step, facts)
        if isinstance(step, StopForRebuild) and unit.cluster is not None:
            is_listed = unit.member_id in self.cluster.members
            term = self.term if is_listed else self.given_up.get(unit.member_id, 1)
            unit.position = LogPosition(term, unit.position.index)
        elif isinstance(step, ForceAlone):
            self.given_up |= dict.fromkeys(former - set(self.cluster.members), self.term)
            self.term += 1
        self._publish_names()

    def _listen(self, unit: Unit) -> None:
        super()._listen(unit)
        member = self.cluster.members.get(unit.member_id)
        if member is not None and not self.votes_elsewhere:
            member.listens = frozenset((unit.peer_url,))

    def _publish_names(self) -> None:
        """A member tells its name through the log, once it takes part."""
        for unit in self.present:
            member = unit.cluster.members.get(unit.member_id) if unit.cluster else None
            if member is None or not member.name or not self.cluster.has_quorum():
                continue
            if member.is_found or member.member_id == self._find_only_voter():
                member.name = name_member(unit.name)

    def _find_only_voter(self) -> MemberId | None:
        first, *others = (m.member_id for m in self.cluster.members.values() if not m.is_learner)
        return None if others else first

    def _write_bag(self, unit: Unit, opened: OpenHook, plan: Plan, done: list[Step]) -> None:
        super()._write_bag(unit, opened, plan, done)
        if outlived := find_outlived(self.read_facts(unit, opened, flaky=False)):
            self.outlived[unit.name] = outlived
