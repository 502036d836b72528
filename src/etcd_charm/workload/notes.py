"""The part of the workload that only remembers things between hooks. See `Workload` for each method."""

from collections.abc import Mapping, Sequence

from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.facts import MemberId
from etcd_charm.workload.engines.interface import FollowedOptions, Workload
from etcd_charm.workload.machine.memory import MemoryFile


class Notes(Workload):
    """Reads and writes fields of the machine's memory."""

    def __init__(self, memory: MemoryFile) -> None:
        self._memory = memory

    def load_options(self) -> FollowedOptions:
        memory = self._memory.load()
        return FollowedOptions(memory.options, memory.options_record)

    def save_options(self, followed: FollowedOptions) -> None:
        if followed != self.load_options():
            self._memory.change(options=followed.options, options_record=followed.record)

    def renew_certificates(self) -> None:
        self._memory.change(renews=True)

    def load_issued(self) -> str:
        return self._memory.load().issued

    def save_issued(self, issued: str) -> None:
        self._memory.change(issued=issued)

    def load_missing_resources(self) -> Mapping[str, int]:
        return self._memory.load().missing_resources

    def save_missing_resources(self, missing: Mapping[str, int]) -> None:
        if missing != self.load_missing_resources():
            self._memory.note(missing_resources=dict(missing))

    def load_flaws(self) -> tuple[Condition, ...]:
        flaws = self._memory.load().flaws
        return tuple(code.report(flaws[code.name]) for code in Code if code.name in flaws)

    def save_flaws(self, flaws: Sequence[Condition]) -> None:
        texts = {flaw.code.name: str(flaw) for flaw in flaws}
        if texts != self._memory.load().flaws:
            self._memory.note(flaws=texts)

    def pause(self, *, paused: bool) -> None:
        self._memory.change(paused=paused)

    def remember_leaving(self) -> None:
        self._memory.note(has_left=True)

    def load_absences(self) -> tuple[tuple[MemberId, int], ...]:
        pairs = self._memory.load().absences.items()
        return tuple(sorted((MemberId(int(member, 16)), since) for member, since in pairs))

    def save_absences(self, absences: tuple[tuple[MemberId, int], ...]) -> None:
        if absences != self.load_absences():
            self._memory.note(absences={f"{member:x}": since for member, since in absences})
