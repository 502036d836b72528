"""Rewriting the charm's own records from the data and from Juju, after they were lost or damaged."""

import logging
from contextlib import suppress
from pathlib import Path

from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.identity import KnownMember
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.machine.storage import DATA, read_token

logger = logging.getLogger(__name__)


def recover(machine: Machine, known: KnownMember, storage: Path | None) -> None:
    """Rewrite what is missing. If the disk refuses that, the guard protects the data meanwhile."""
    with suppress(OSError):
        if not machine.store.storage.load().home:
            _recover_state(machine, known, storage)
        if machine.data.read_state(known.token, storage) is DataState.FOREIGN:
            _recover_token(machine, known, machine.data.choose_home(storage))


def _recover_state(machine: Machine, known: KnownMember, storage: Path | None) -> None:
    """Find this unit's data again. Its member's settings stay unknown, so it restarts in its turn."""
    homes = [
        home
        for home in filter(None, (storage, machine.paths.local))
        if machine.engine.read_identity(home / DATA) == known.identity
    ]
    if not homes:
        return
    linked = machine.paths.data.resolve().parent  # a move to storage leaves a copy for a while
    home = linked if linked in homes else homes[0]
    logger.warning("rebuilding %s: this unit's member is in %s", machine.paths.memory, home)
    with machine.store.transaction():
        machine.store.storage.change(home=str(home), home_was_mount=home.is_mount())
        machine.store.member.change(engine=known.engine, paused=known.is_paused)
        machine.store.addresses.change(serving_url=known.client_url)


def _recover_token(machine: Machine, known: KnownMember, home: Path) -> None:
    if known.owns(machine.engine.read_identity(home / DATA), read_token(home)):
        logger.warning("rewriting the token file in %s: the data has this cluster's ID", home)
        machine.data.mark(home, known.token)
