"""Charms with a fault planted, which the stories of `test_typing` have to notice."""

from __future__ import annotations

import datetime as dt
from dataclasses import replace
from typing import Any
from unittest import mock

import ops

from charm import EtcdCharm
from etcd_charm.cluster.interfaces.tls import split_pem
from etcd_charm.cluster.settings import load_settings
from etcd_charm.reconcile.actions import dispatch
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.outcome import report_wrong_options
from etcd_charm.workload.engines.interface import Wanted
from etcd_charm.workload.key_files import KeyFiles, read_text
from tests.simulation.charm.certified_model import CertifiedModel
from tests.simulation.charm.whole_machine import WholeMachine
from tests.simulation.charm.whole_model import WholeModel


class ForgetfulCharm(EtcdCharm):
    """Beside a wrong option its hooks do nothing, and its actions take defaults for the settings.

    A restore waits as long as it takes.
    """

    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        reconciler: Any = self._reconciler
        read, reconcile = reconciler.observer.read_juju, reconciler.run

        def take_defaults(**how: bool) -> JujuFacts:
            juju: JujuFacts = read(**how)
            settings, problems = load_settings(self.config)
            order = replace(juju.record.restore, ordered_s=0) if juju.record.restore else None
            juju = replace(juju, record=replace(juju.record, restore=order))
            return replace(juju, settings=settings, has_settings=True) if problems else juju

        def do_nothing(**how: bool) -> str:
            if not (juju := read()).problems:
                return str(reconcile(**how))
            reconciler._keep(report_wrong_options(juju))
            return ""

        reconciler.observer.read_juju, reconciler.run = take_defaults, do_nothing

    def _on_action(self, event: ops.ActionEvent) -> None:
        with mock.patch.object(dispatch, "_check_options"):
            super()._on_action(event)


class ForgetfulModel(WholeModel):
    charm = ForgetfulCharm


class CarelessMachine(WholeMachine):
    """A restore finds out that its target is a file when all members have stopped."""

    checks_target = False


class CarelessModel(WholeModel):
    machine = CarelessMachine


class StubbornKeys(KeyFiles):
    """No new request is made while one has no answer, although it may have been refused."""

    def keep_requests(self, wanted: Wanted, now: dt.datetime) -> tuple[str, ...]:
        shown, related = split_pem(read_text(self._paths.requests)), wanted.related_server
        if len(shown) > 1 and related is not None and related.request == shown[1]:
            return tuple(shown)
        return super().keep_requests(wanted, now)


class StubbornModel(CertifiedModel):
    key_files = StubbornKeys


class FickleKeys(KeyFiles):
    """Without a usable answer the charm's own authority signs at once."""

    def write(self, wanted: Wanted, now: dt.datetime) -> str:
        return super().write(replace(wanted, wants_request=bool(wanted.related_server)), now)


class FickleModel(CertifiedModel):
    key_files = FickleKeys


class SleepyKeys(KeyFiles):
    """The watch does not hear when a related certificate ends."""

    def _write_due(self, *_: Any) -> None:
        pass


class SleepyModel(CertifiedModel):
    key_files = SleepyKeys


class NegligentKeys(KeyFiles):
    """A unit that leaves serves with a related certificate beyond its end."""

    def replace_lapsed(self, wanted: Wanted, now: dt.datetime) -> None:
        pass


class NegligentModel(CertifiedModel):
    key_files = NegligentKeys


class HastyCharm(EtcdCharm):
    """It serves with a new related authority that a member which leaves does not trust."""

    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        reconciler: Any = self._reconciler
        read = reconciler.observer.read_juju

        def pass_leavers_over(**how: bool) -> JujuFacts:
            juju: JujuFacts = read(**how)
            staying = tuple(unit for unit in juju.trust_awaited if unit in juju.units_alive)
            return replace(juju, trust_awaited=staying)

        reconciler.observer.read_juju = pass_leavers_over


class HastyModel(CertifiedModel):
    charm = HastyCharm
