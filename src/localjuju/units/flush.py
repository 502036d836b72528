"""Applying what a successful run has asked for: its secrets first, then all the rest or nothing.

A refusal fails the run although its process ended well (lost leadership, a port that overlaps
another unit's, a label that is taken, a grant by a relation that is being removed). Secrets that were
written before it stay, as on Juju 3.6: the hook that is run again meets them.
"""

from dataclasses import replace

from localjuju.charms import charm_package
from localjuju.errors import JujuError
from localjuju.records import secrets, storage
from localjuju.records.entities import Records, Unit
from localjuju.records.network.addresses import only
from localjuju.records.network.ports import conflict, merged, parse_range
from localjuju.records.network.spaces import ingress_address
from localjuju.resolver.state import ALIVE
from localjuju.text.formats import go_quote
from localjuju.units.hook_context import HookContext
from localjuju.units.hook_tools.secret import scope_tag

NOT_LEADER = "this unit is not the leader"
CHARM_STATE_BYTES_MAX = 2 << 20


def flush(context: HookContext) -> None:
    """Commit what is not about secrets; call with ``book.change()`` held."""
    _refresh_network(context)
    _check(context)
    for number, data in context.pending.unit_data.items():
        relation = context.records.relations.get(str(number))
        member = relation.members.get(context.unit_name) if relation else None
        if member is not None and member.data != data:
            member.data = dict(data)
            member.version += 1
    for number, data in context.pending.app_data.items():
        relation = context.records.relations.get(str(number))
        app = context.unit.app
        if relation is not None and relation.app_data.get(app, {}) != data:
            relation.app_data[app] = dict(data)
            relation.app_versions[app] = relation.app_versions.get(app, 0) + 1
            if relation.is_peer and not context.records.model.config.get(
                "localjuju-peer-app-echo", True
            ):
                _acknowledge(context.unit, number, relation.app_versions[app])
    _commit_ports(context)
    if context.pending.charm_state is not None:
        context.unit.charm_state = context.pending.charm_state
    for name, count in context.pending.storage.items():
        storage.add_to_unit(context.records, context.unit, name, count, context.book.now())


def flush_secrets(context: HookContext) -> None:
    """Commit the secrets, for good: call it outside of the change that ``flush`` belongs to."""
    if not context.pending.secrets:
        return
    with context.book.change() as records:
        refusal = _find_dying_scope(context)
        context.denied_leader = False
        leads = context.is_leader()
        ordered = sorted(context.pending.secrets.values(), key=lambda change: not change.delete)
        for change in ordered:
            secret = change.create or records.secrets.get(change.id)
            if secret is None:
                raise JujuError(f'secret "{change.id}" not found')
            if not secrets.is_manager(secret, context.unit, leads=leads):
                raise JujuError(f'"{context.unit_name}" is not allowed to manage this secret')
            allowed = replace(change, grants={}, revokes=[]) if refusal else change
            secrets.apply(records, allowed, context.book.now())
    context.pending.secrets = {}
    if refusal:
        raise JujuError(refusal)


def _find_dying_scope(context: HookContext) -> str:
    """Return Juju 3.6's refusal of a grant by a relation that is being removed; empty for none."""
    for change in context.pending.secrets.values():
        for number in change.grants.values():
            relation = context.records.relations.get(str(number))
            if relation is not None and relation.life != ALIVE:
                scope = go_quote(scope_tag(context.records, number))
                return (
                    "granting secrets access: cannot grant access to secret in scope of "
                    f"{scope} which is not alive"
                )
    return ""


def _acknowledge(unit: Unit, number: int, version: int) -> None:
    seen = unit.local.relations[str(number)]
    relations = {**unit.local.relations, str(number): replace(seen, app_version=version)}
    unit.local = replace(unit.local, relations=relations)


def _refresh_network(context: HookContext) -> None:
    """After config-changed the unit's own bags follow the machine's address."""
    if context.hook is None or context.hook.kind != "config-changed":
        return
    for relation in context.relations():
        member = relation.members.get(context.unit_name)
        address = ingress_address(context.records, context.unit, relation)
        if member is None or member.data.get("ingress-address") in {address, None}:
            continue
        data = dict(context.own_data(relation))
        data.update(network_settings(context.records, address))
        context.pending.unit_data[relation.number] = data


def network_settings(records: Records, address: str) -> dict[str, str]:
    """Return what a unit's bag says about its network."""
    settings = {"egress-subnets": only(address), "ingress-address": address}
    return settings if records.model.wants_juju_4 else settings | {"private-address": address}


def _check(context: HookContext) -> None:
    context.denied_leader = False
    if context.pending.app_data and not context.is_leader():
        raise JujuError("cannot write relation settings: " + NOT_LEADER)
    state = context.pending.charm_state
    if state is not None:
        size = sum(len(key.encode()) + len(value.encode()) for key, value in state.items())
        if size > CHARM_STATE_BYTES_MAX:
            raise JujuError(f"cannot persist charm state: {size} bytes are too many")
    _check_ports(context)


def _check_ports(context: HookContext) -> None:
    known = charm_package.endpoint_names(context.metadata)
    for verb, requests in (("open", context.pending.opened), ("close", context.pending.closed)):
        for endpoint in requests:
            if endpoint and endpoint not in known:
                raise JujuError(
                    f'cannot open/close ports: {verb} port range: endpoint "{endpoint}" for unit '
                    f'"{context.unit_name}" not found'
                )
    for ranges in context.pending.opened.values():
        for wanted in map(parse_range, ranges):
            for other in context.neighbours():
                taken = conflict(wanted, other.ports, endpoint=None)
                if taken is not None:
                    raise JujuError(
                        f"cannot open/close ports: cannot open ports {wanted}: port ranges {taken} "
                        f'("{other.name}") and {wanted} ("{context.unit_name}") conflict'
                    )


def _commit_ports(context: HookContext) -> None:
    unit, pending = context.unit, context.pending
    known = charm_package.endpoint_names(context.metadata)
    unit.ports = merged(unit.ports, pending.opened, pending.closed, known)
