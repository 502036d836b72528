"""``/health``, ``/livez`` and ``/readyz``."""

from __future__ import annotations

from functools import partial
from typing import Final
from urllib.parse import parse_qsl

from etcdwire.data_classes import changeable
from etcdwire.messages import AlarmType
from etcdwire.soundness import UNSOUND
from raftkv.api.admission import Mode
from raftkv.api.interfaces import Admission, Backend, Consensus, StandbyControl
from raftkv.api.measures.counters import Metrics
from raftkv.api.pages.http import NO_SNIFF, TEXT, HttpReply, HttpRequest
from raftkv.api.waiters import OnReady
from raftkv.replica.effects import Rejected
from raftkv.replica.state.replicated import CurrentAlarms, CurrentStore
from raftkv.replica.state.standby import describe
from raftkv.values import NO_MEMBER

_PROBES: Final = {
    "livez": ("serializable_read",),
    "readyz": (
        "data_corruption", "serializable_read", "linearizable_read", "non_learner", "log_sync",
    ),
}  # fmt: skip


@changeable
class HealthChecks:
    """As in etcd, a linearizable read proves that there is a quorum."""

    consensus: Consensus
    store: CurrentStore
    alarms: CurrentAlarms
    backend: Backend
    admission: Admission
    standby: StandbyControl
    metrics: Metrics

    def probe(self, request: HttpRequest, reply: HttpReply) -> bool:
        """Serve ``/livez`` or ``/readyz``; return False for an unknown path.

        A member that responds is alive: an alarm or a lost quorum is no reason for a restart. It is ready
        if it votes, syncs its log, can read through a quorum and holds no damaged data.
        """
        _, name, *check = request.path.split("/")
        checks = _PROBES.get(name, ())
        if check:
            checks = tuple(found for found in checks if [found] == check)
        if not checks:
            return False
        fields = parse_qsl(request.query, keep_blank_values=True)
        if not check:
            checks = tuple(found for found in checks if ("exclude", found) not in fields)
        respond = partial(self._respond_probe, reply, checks, is_verbose="verbose" in dict(fields))
        if "linearizable_read" in checks and self.consensus.leader_id != NO_MEMBER:
            self.consensus.read(
                OnReady(partial(respond, can_read=True), lambda _: respond(can_read=False))
            )
        else:
            respond(can_read="linearizable_read" not in checks)
        return True

    def _respond_probe(
        self, reply: HttpReply, checks: tuple[str, ...], *, is_verbose: bool, can_read: bool
    ) -> None:
        failures = {}
        if not can_read:
            failures["linearizable_read"] = "no leader, or no quorum in time"
        if refusal := self.store().refusal:
            failures["linearizable_read"] = refusal.message
        if self.alarms().is_corrupt:
            failures["data_corruption"] = "alarm activated: CORRUPT"
        if self.consensus.status.is_learner:
            failures["non_learner"] = "not supported for learner"
        if self.backend.is_unsound:
            failures["log_sync"] = UNSOUND
        elif len(checks) > 1:  # a ready member lists the same checks as etcd
            checks = tuple(name for name in checks if name != "log_sync")
        lines = [
            f"[-]{name} failed: {failures[name]}" if name in failures else f"[+]{name} ok"
            for name in checks
        ]
        is_ok = not any(name in failures for name in checks)
        text = "ok\n"
        if is_verbose or not is_ok:
            text = "\n".join([*lines, "ok" if is_ok else "not ok"]) + "\n"
        reply.respond(200 if is_ok else 503, (TEXT, NO_SNIFF), text.encode())

    def check_health(self, request: HttpRequest, reply: HttpReply) -> None:
        """As in etcd an alarm is unhealthy, unless ``?exclude=NOSPACE`` says otherwise.

        A member that is above its quota refuses writes a moment before its alarm is raised.

        ``?serializable=true`` asks about this member alone, not whether it has a quorum.
        """
        asked = parse_qsl(request.query)
        alarms = {AlarmType(kind).name for _, kind in self.alarms().active if kind in (1, 2)}
        if Mode.OVER_QUOTA in self.admission.mode:
            alarms.add(AlarmType.NOSPACE.name)
        alarms -= {value for name, value in asked if name == "exclude"}
        is_alone = next((value for name, value in asked if name == "serializable"), "") == "true"
        role = describe(self.standby.state)

        def succeed() -> None:
            self.metrics.health_success += 1
            part = ((b"X-Raftkv-Part", role.encode()),) if role else ()
            reply.respond(200, (TEXT, *part), b'{"health":"true"}')  # scripts compare it

        def fail(_: Rejected | None = None, body: bytes = b'{"health":"false"}') -> None:
            self.metrics.health_failures += 1
            reply.respond(503, (TEXT,), body)

        lacks_leader = self.consensus.leader_id == NO_MEMBER and not is_alone
        if alarms or lacks_leader or self.consensus.withdrawal:
            fail()
        elif is_alone:
            succeed()
        elif self.backend.is_unsound:
            fail(body=f'{{"health":"false","reason":"{UNSOUND}"}}'.encode())
        else:
            self.consensus.read(OnReady(succeed, fail))
