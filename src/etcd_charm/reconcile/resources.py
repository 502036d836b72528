"""Resources that an operator has attached.

Only Juju's word that there is no such resource means that nothing is attached. Any other failure
is the controller's, and an engine that is not the one of a moment ago would be installed by it.
"""

import re
from collections.abc import Iterable
from pathlib import Path

import ops

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.errors import Retry
from etcd_charm.workload.machine.state import ModelState, StatePart

MISSING_HOLDS_S = 3600
"""Attaching a resource runs upgrade-charm, but an agent that is restarting may skip that hook."""
_ABSENT = re.compile(r"\bresource\b[^:]*\bnot found")
"""`resource#etcd/raftkv not found`, `resource "raftkv" not found`, `resource not found`."""


def fetch_attached(
    model: ops.Model, part: StatePart[ModelState], names: Iterable[str], now_s: int
) -> dict[str, Path]:
    """Return the files of those resources that are attached.

    The controller logs a warning for each request for a missing one, so that answer is remembered.

    Raises:
        Retry: Juju cannot hand one out now.
    """
    known = part.load().missing_resources
    files, missing = {}, {}
    for name in names:
        if name in known and not has_passed(MISSING_HOLDS_S, known[name], now_s):
            missing[name] = known[name]
        elif path := fetch_resource(model, name):
            files[name] = path
        else:
            missing[name] = now_s
    part.note(missing_resources=missing)
    return files


def fetch_resource(model: ops.Model, name: str) -> Path | None:
    """Return the file of a resource, or `None` if nothing is attached.

    Raises:
        Retry: Juju cannot hand it out now.
    """
    try:
        return model.resources.fetch(name)
    except NameError:
        return None
    except ops.ModelError as error:
        if _ABSENT.search(str(error)):
            return None
        reason = str(error).strip().removeprefix("ERROR ")
        raise Retry(f"Juju does not hand out the resource {name}: {reason}") from error
