"""Rewriting the charm's own records from the data and from Juju, after they were lost or damaged."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from etcd_charm.cluster import steps
from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.identity import KnownMember
from etcd_charm.cluster.recovery import Records
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import USER
from etcd_charm.workload.machine.state import AddressState, StatePart
from etcd_charm.workload.machine.storage import DATA, read_token


def read(machine: Machine, known: KnownMember | None, storage: Path | None) -> Records:
    """Compare the records with the data. What a failing disk hides needs no step."""
    paths, data, identify = machine.paths, machine.data, machine.engine.read_identity
    found = Records(known, lacks_account=not host.has_account(USER) and paths.data.exists())
    with suppress(OSError):
        if storage and data.has_returned(storage):
            return replace(found, returned_storage=str(storage))
        if known and not machine.store.storage.load().home:
            linked = paths.data.resolve().parent  # a move to storage leaves a copy for a while
            homes = sorted(filter(None, (storage, paths.local)), key=lambda home: home != linked)
            found = replace(found, candidates=tuple((str(h), identify(h / DATA)) for h in homes))
        if known and data.read_state(known.token, storage) is DataState.FOREIGN:
            home = data.choose_home(storage)
            found = replace(found, foreign=(str(home), identify(home / DATA), read_token(home)))
    return found


def run(machine: Machine, addresses: StatePart[AddressState], step: steps.Recovery) -> None:
    """Carry out a step. If the disk refuses a rewrite, the guard protects the data meanwhile."""
    match step:
        case steps.CreateAccount():
            host.ensure_system_user(USER, machine.paths.var)
        case steps.RelinkStorage(home):
            machine.data.record_home(Path(home))
            machine.data.take_up(Path(home))
        case steps.RewriteState(home, known):
            with suppress(OSError), machine.store.transaction():
                machine.data.record_home(Path(home))
                machine.store.member.change(engine=known.engine, paused=known.is_paused)
                addresses.change(serving_url=known.client_url)
        case steps.RewriteToken(home, token):
            with suppress(OSError):
                machine.data.mark(Path(home), token)
