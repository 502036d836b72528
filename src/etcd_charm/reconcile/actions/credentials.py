"""Actions for client certificates."""

import io
import re
import secrets
import tarfile
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import ops

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Facts, Rotation
from etcd_charm.cluster.interfaces.access import ALL_KEYS, ROOT, describe_roles, is_on, is_reserved
from etcd_charm.cluster.interfaces.consumers import list_client_urls, list_public_urls
from etcd_charm.cluster.interfaces.rotation import (
    PHASES,
    PLANES,
    describe_progress,
    estimate_duration,
)
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.reconcile.actions.context import (
    HOME,
    ActionContext,
    ActionRefused,
    demand_allowed,
    demand_filled,
    demand_view,
    limit_lines,
    list_urls,
    say_copy,
)
from etcd_charm.reconcile.actions.params import (
    Params,
    number_field,
    text_field,
)
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.relations import bags, credentials
from etcd_charm.reconcile.relations.credentials import DAY_S, REVOKING_S
from etcd_charm.reconcile.relations.endpoints import find_peer_relation
from etcd_charm.workload.certificates import AUTHORITY_DAYS, LEAF_DAYS, KeyPair, encode_pkcs12

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
ARCHIVE = "etcd_client_credentials.tar.gz"
CHARMHUB_FOLDER = "etcd_credentials"
OPERATOR = "operator"
"""Common name of the certificates that the action hands out."""
UNLIMITED = "the role {role} limits nothing while the option {option} is false: every client may do anything"
NO_USER_YET = (
    "a standby has only the users of its primary, so members may refuse {name} until the action promote. "
    "That makes the user, with the role {role} if there is one"
)
BEING_REVOKED = "certificates of {name} are being revoked: try again, and compare the units' clocks if this lasts"
NOT_RENEWED = (
    "the server's certificate stays: an authority of the legacy form signs anew only when the option "
    "certificate-extra-sans changes"
)
DROPPED = "the former {plane} authority is trusted no more"
DROPPED_HERE = (
    f"{DROPPED} on this unit. The others follow in their next hook: wait until they are idle"
)
DROPPED_AT_RESTART = (
    "each member trusts the former {plane} authority until it has restarted. Members restart one at a "
    "time, and only while all others are healthy: see juju status"
)
WOULD_CUT_OFF = (
    "nothing was rotated: this would cut off clients whose ca.crt predates the last rotation, such as "
    "those of {users}. Give them new credentials with generate-client-certificates first, or repeat "
    "this with force=true"
)
CUTS_OFF = "clients whose ca.crt predates the last rotation lose access: give them the new one"
CUTS_OFF_NEXT = "clients can keep their present ca.crt until the next rotation of the server CA, which cuts them off"
README = """Client credentials of the etcd application {application}.

  export ETCDCTL_API=3
  export ETCDCTL_ENDPOINTS={endpoints}
  export ETCDCTL_CACERT=$(pwd)/ca.crt
  export ETCDCTL_CERT=$(pwd)/client.crt
  export ETCDCTL_KEY=$(pwd)/client.key
  etcdctl member list
{outside}
For version 2 of the API the names are ETCDCTL_ENDPOINT, ETCDCTL_CA_FILE, ETCDCTL_CERT_FILE and
ETCDCTL_KEY_FILE. curl takes --cacert ca.crt --cert client.crt --key client.key.
The holder of client.key is user {name} of the cluster, with the role {role}.

For the dashboard, import client.p12 into your browser. Its password is {password}
"""
OUTSIDE = "\nFrom outside the model, after juju expose, set ETCDCTL_ENDPOINTS to {}\n"
ROLES_UNKNOWN = "these are the last known roles, and may be outdated: {}"


@dataclass
class IssueParams(Params):
    cn: str = text_field(OPERATOR)
    role: str = text_field(ALL_KEYS)
    validity_days: int = number_field(LEAF_DAYS, 1, AUTHORITY_DAYS)


@dataclass
class RevokeParams(Params):
    cn: str = text_field()
    serial: str = text_field()


@dataclass
class RotateParams(Params):
    plane: str = text_field()
    drop_old: bool = False
    force: bool = False


def package_credentials(context: ActionContext, event: ops.ActionEvent) -> None:
    """Also write the archive that scripts for Charmhub's charm expect."""
    files = {f"{CHARMHUB_FOLDER}/{name}": data for name, data in _issue(context, event).items()}
    path = HOME / f"{CHARMHUB_FOLDER}.tar.gz"
    context.workload.host.write_private(path, lambda target: _pack(target, files))


def issue_client_certificate(context: ActionContext, event: ops.ActionEvent) -> None:
    _issue(context, event)


def _issue(context: ActionContext, event: ops.ActionEvent) -> dict[str, bytes]:
    """Issue a certificate, write its archive, and return the files in it."""
    juju, facts = context.observe()
    wanted = juju.describe_wanted()
    # Nobody reads a leaver's databag, so nobody could revoke what it issues.
    if juju.is_dying and not juju.is_leader:
        raise ActionRefused("this unit is leaving: run this on another one")
    demand_allowed(facts, Work.CLIENT_WRITE)
    if wanted is None or facts.view is None:
        raise ActionRefused("no member answers: run this again when the cluster is healthy")
    demand_filled(facts)
    params = event.load_params(IssueParams)
    name, role = params.cn, params.role
    _check_name(name, {grant.user for grant in juju.grants})
    leaf = credentials.issue_for_user(wanted.authorities.client, name, params.validity_days)
    issued = credentials.describe_issued(leaf.certificate)
    if credentials.precedes_revocation(issued, juju.revoking):
        raise ActionRefused(BEING_REVOKED.format(name=name))
    if facts.view.standby is None or name in _list_users(context, facts):
        context.workload.maintenance.set_role(list_urls(demand_view(facts)), name, role)
    elif juju.settings.has_auth:
        event.set_results({"warning": NO_USER_YET.format(name=name, role=role)})
    _remember(context, leaf.certificate, role)
    urls, public = list_client_urls(facts.view), list_public_urls(facts)
    files = _list_files(
        leaf,
        wanted.server_bundle,
        application=context.charm.app.name,
        endpoints=",".join(urls),
        outside=OUTSIDE.format(",".join(public)) if public != urls else "",
        name=name,
        role=role,
    )
    path = HOME / ARCHIVE
    context.workload.host.write_private(path, lambda target: _pack(target, files))
    unit = context.charm.unit.name
    event.set_results(
        {
            "path": str(path),
            "cn": name,
            "serial": issued.serial,
            "copy": say_copy(unit, path),
        }
    )
    if role not in (ALL_KEYS, ROOT) and not juju.settings.has_auth:
        option = "auth-enabled" if juju.settings.tls else "tls"
        event.set_results({"warning": UNLIMITED.format(role=role, option=option)})
    if context.charm.unit.is_leader():
        context.reconcile()  # the user is recorded now: later, all units would run again
    return files


def _check_name(name: str, granted: Collection[str]) -> None:
    if not _NAME.fullmatch(name) or is_reserved(name) or name in granted:
        raise ActionRefused(
            f"cn {name!r} cannot be had: letters, digits, dots, dashes and underscores, and "
            "not root, db-…, proxy-… or a related application's"
        )


def _remember(context: ActionContext, certificate: str, role: str) -> None:
    """Record a certificate before anybody has it: on the machine too, for a hook to find.

    Juju drops what an action has recorded if that is cancelled or loses power.
    """
    charm, workload = context.charm, context.workload
    relation = find_peer_relation(charm.model)
    if relation is None:
        raise ActionRefused("there is no peer relation yet")
    lost = credentials.list_unrecorded(charm, relation, workload.store.certificates.load().issued)
    new = credentials.add_issued(lost, [credentials.describe_issued(certificate, role)])
    workload.store.certificates.change(issued=bags.encode_issued(new))
    context.reconciler.wake("a certificate was issued")
    credentials.record_issued(charm, relation, new)


def revoke_certificate(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.observe()
    bag = context.lead(juju)
    params = event.load_params(RevokeParams)
    name, serial = params.cn, _read_serial(params.serial)
    if name in juju.consumers or name in {grant.user for grant in juju.grants}:
        raise ActionRefused(f"{name} is a related application: remove the relation")
    fitting = [e for e in juju.issued if name in ("", e.cn) and serial in ("", e.serial)]
    chosen = fitting if name or serial else []
    if not chosen and name and not serial and _is_user(context, facts, name):
        credentials.revoke_user(bag, name)
        context.carry_out()
        text = (
            f"no certificate of {name} is known yet: one that another unit issued a moment ago is "
            f"revoked as soon as it is known. See list-certificates in {REVOKING_S} s"
        )
        event.set_results({"output": text, "count": "0"})
        _warn_of_stale_members(event, facts)
        return
    if not chosen:
        known = ", ".join(f"{e.cn} ({e.serial})" for e in juju.issued) or "none"
        asked = f"{serial} of {name}" if name and serial else f"of {name or serial or 'no name'}"
        raise ActionRefused(
            f"nothing is revoked: no certificate {asked} is known. Known "
            f"are: {known}. If another unit has just issued it, try again in a few minutes"
        )
    ended = credentials.list_ended(bag, bags.ISSUED)  # or the clock is ahead
    revoked = (*juju.revoked, *chosen, *(e for e in ended if e.cn == name and not serial))
    bag[bags.REVOKED] = credentials.encode_with_ended(bag, bags.REVOKED, revoked)
    if not serial and len(juju.units) > 1:
        credentials.revoke_user(bag, name)
    context.carry_out()
    names = ", ".join(f"{entry.cn} ({entry.serial})" for entry in chosen)
    event.set_results({"output": f"revoked: {names}", "count": str(len(chosen))})
    _warn_of_stale_members(event, facts)


def _is_user(context: ActionContext, facts: Facts, name: str) -> bool:
    """Whether the cluster has a user of that name, whose certificate may be on its way here."""
    return (
        is_on(facts.record.access)
        and not is_reserved(name)
        and name in _list_users(context, facts)
    )


def _list_users(context: ActionContext, facts: Facts) -> Sequence[str]:
    """Return the cluster's users, also those that wait for auth to be switched on again."""
    return context.workload.maintenance.list_users(list_urls(demand_view(facts)))


def list_certificates(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.observe()
    roles: Mapping[str, Sequence[str]] | None = None
    if juju.issued and juju.settings.has_auth:
        try:
            roles = context.read_roles(facts)
        except Retry as obstacle:
            event.set_results({"warning": ROLES_UNKNOWN.format(obstacle)})
    lines = []
    for entry in juju.issued:
        role = entry.role or ALL_KEYS
        present = (
            juju.record.last_roles.get(entry.cn, [role])
            if roles is None
            else roles.get(entry.cn, ())
        )
        described = describe_roles(role, present)
        lines.append(f"{entry.cn} {entry.serial} until {entry.ends} {described}")
    lines += [f"{name} (related application)" for name in juju.consumers]
    lines += [
        f"{grant.user} (related application, keys below {grant.prefix})" for grant in juju.grants
    ]
    lines += [f"{e.cn} {e.serial} revoked" for e in juju.revoked]
    left = [(end_s - facts.now_s) // DAY_S for end_s in facts.clients.user_ends_s.values()]
    own = facts.engine.certificates.expires_in_days
    days = min(left if own is None else [*left, own], default=None)
    event.set_results({"output": limit_lines(lines), "expires-in-days": str(days)})


def rotate_certificates(context: ActionContext, event: ops.ActionEvent) -> None:
    if context.reconciler.observer.read_juju().is_dying:
        raise ActionRefused("this unit is leaving: it keeps its certificates until it is gone")
    context.workload.store.certificates.change(renews=True)
    context.carry_out()
    event.set_results({"output": context.reconciler.describe().unit.message})
    related = context.reconciler.observer.read_juju().related_server
    if related is not None and related.key:
        event.set_results({"warning": NOT_RENEWED})


def rotate_ca(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.observe()
    bag = context.lead(juju)
    params = event.load_params(RotateParams)
    plane = params.plane
    if plane not in PLANES:
        raise ActionRefused(f"plane is one of {', '.join(PLANES)}, not {plane!r}")
    if juju.authorities is None:
        raise ActionRefused("there are no authorities yet")
    if juju.record.rotation is not None:
        raise ActionRefused(
            f"another rotation is under way: {describe_progress(facts)}. It takes "
            f"{estimate_duration(facts)}, longer while members restart for other changes, and "
            "juju status shows when it has ended"
        )
    if params.drop_old:
        if not credentials.drop_former(context.charm.model, bag, plane):
            raise ActionRefused(f"the {plane} plane trusts one authority only")
        bag[bags.NONCE] = secrets.token_hex(4)
        context.carry_out()
        at_once = DROPPED_HERE if len(facts.units_known) > 1 else DROPPED
        text = DROPPED_AT_RESTART if juju.settings.engine == "etcd" else at_once
        event.set_results({"output": text.format(plane=plane)})
        _warn_of_stale_members(event, facts)
        return
    if plane == "server":
        _check_old_trust(event, juju, bag)
    rotation = Rotation(secrets.token_hex(4), plane, PHASES[0])
    credentials.begin_rotation(context.charm.app, context.charm.model, bag, rotation)
    context.reconciler.wake("rotating an authority")
    event.set_results(
        {
            "rotation": {"id": rotation.rotation_id, "plane": plane, "state": "started"},
            "message": f"it takes {estimate_duration(facts)}: see juju status",
        }
    )


def _check_old_trust(
    event: ops.ActionEvent, juju: JujuFacts, bag: ops.RelationDataContent
) -> None:
    """Refuse to cut off users without consent: servers chain back to one former CA only.

    Raises:
        ActionRefused: some users got their last credentials before the previous rotation.
    """
    issued = [entry for entry in juju.issued if entry.cn in juju.user_ends_s]
    is_repeat = juju.authorities is not None and juju.authorities.server_chain
    if is_repeat and juju.related_server is None:
        record = bag.get(bags.BEFORE_SERVER_ROTATION)  # an earlier charm kept none
        renewed = {e.cn for e in issued if record is not None and e.serial not in record.split()}
        stale = sorted({entry.cn for entry in issued} - renewed)
        if stale and not event.load_params(RotateParams).force:
            raise ActionRefused(WOULD_CUT_OFF.format(users=", ".join(stale)))
    bag[bags.BEFORE_SERVER_ROTATION] = " ".join(entry.serial for entry in issued) or "none"
    event.set_results({"warning": CUTS_OFF if is_repeat else CUTS_OFF_NEXT})


def _warn_of_stale_members(event: ops.ActionEvent, facts: Facts) -> None:
    """Name the units that write no new files: their members go on trusting what was taken back."""
    lines = [
        f"{unit} is leaving: its member accepts those certificates until it is gone"
        for unit in sorted(facts.units_known - facts.units_alive)
    ]
    lines += [
        f"{unit} has no room to write: its member may accept those certificates until it has"
        for unit in facts.bad_disks
        if unit != facts.unit
    ]
    if lines:
        event.set_results({"warning": "\n".join(lines)})


def _read_serial(text: str) -> str:
    """Return a serial number as it is recorded; empty if none is given."""
    try:
        return f"{int(text, 16):x}" if text else ""
    except ValueError:
        raise ActionRefused(f"serial is a hexadecimal number, not {text!r}") from None


def _list_files(leaf: KeyPair, ca: str, **readme: str) -> dict[str, bytes]:
    password = secrets.token_hex(12)
    return {
        "client.crt": leaf.certificate.encode(),
        "client.key": leaf.key.encode(),
        "client.p12": encode_pkcs12(leaf, password),
        "ca.crt": ca.encode(),
        "README.txt": README.format(password=password, **readme).encode(),
    }


def _pack(target: Path, files: dict[str, bytes]) -> None:
    with tarfile.open(target, "w:gz") as archive:
        for name, data in files.items():
            info = tarfile.TarInfo(name)
            info.size = len(data)
            info.mode = 0o600
            archive.addfile(info, io.BytesIO(data))
