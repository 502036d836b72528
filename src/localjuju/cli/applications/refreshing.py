"""refresh: another charm for an application that runs."""

from typing import Any

from localjuju.charms import charm_package
from localjuju.cli.applications.charms import find_package, store_charm, store_resource
from localjuju.cli.grammar import arguments, pairs, settings_from
from localjuju.cli.session import Session
from localjuju.errors import JujuError
from localjuju.models.model_host import ModelHost
from localjuju.records import deployment
from localjuju.records.entities import Application, Charm, Records, Resource
from localjuju.records.upgrade_checks import check_bindings, check_upgrade
from localjuju.text.formats import go_quote
from localjuju.units.hook_tools.flags import option, switch


def refresh(session: Session) -> int:
    """Upgrade an application's charm from a file, or attach resources."""
    flags = (
        option("base"), option("channel"), option("config"), option("path"), option("resource"),
        option("revision"), option("storage"), switch("trust"), switch("force"),
        switch("force-base"), switch("force-units"), option("switch"), option("bind"),
    )  # fmt: skip
    args = arguments(session, flags, least=1, most=1, missing="no application specified")
    host = session.host()
    name = args.positional[0]
    with host.book.read() as records:
        app = deployment.find_application(records, name)
        current = records.charms[app.charm]
    source = args.text("path") or args.text("switch") or current.name
    charm = add_charm_for(session, host, app, source, is_upload=bool(args.text("path")))
    with host.book.read() as records:
        if records.model.wants_juju_4:
            check_bindings(current, charm)
    settings = settings_from(session, args.repeated.get("config", []), name)
    uploads = pairs(args.repeated.get("resource", []))
    resources = _new_resources(session, host, app, charm, uploads)
    with host.book.change() as records:
        app.storage |= pairs(args.repeated.get("storage", []))
        app.trust = app.trust or args.has("trust")
        app.force_charm = args.has("force-units") or args.has("force")
        if resources:
            app.resources |= resources
            app.resources_version += 1
        changed = app.charm != charm.key
        set_charm(records, app, charm, settings, host.book.now())
    if changed:
        session.err(f'Added local charm "{charm.name}", revision {charm.revision}, to the model\n')
    else:
        session.err(f"charm {go_quote(charm.name)} is already up to date\n")
    return 0


def attach_resource(session: Session) -> int:
    """Upload a new revision of a resource; the units run upgrade-charm."""
    args = arguments(session, (), least=2, missing="expected application name and resource")
    host = session.host()
    name, *words = args.positional
    with host.book.read() as records:
        app = deployment.find_application(records, name)
        charm = records.charms[app.charm]
    resources = _new_resources(session, host, app, charm, pairs(words))
    with host.book.change() as records:
        _check_still_deployed(records, app)
        app.resources |= resources
        app.resources_version += 1
    return 0


def add_charm_for(
    session: Session, host: ModelHost, app: Application, source: str, *, is_upload: bool
) -> Charm:
    """Copy a charm into the model that this application can be upgraded to.

    Raises:
        JujuError: it is another charm, or would break a relation or storage.
    """
    package, _ = find_package(session, source)
    with host.book.read() as records:
        current = records.charms[app.charm]
    declared = charm_package.read_package(package)
    if declared.name != current.name:
        raise JujuError(
            f"cannot refresh {go_quote(current.name)} to {go_quote(declared.name)}: different charms"
        )
    charm = store_charm(host, package, upload=is_upload)
    with host.book.read() as records:
        check_upgrade(records, app, current, charm)
    return charm


def set_charm(
    records: Records, app: Application, charm: Charm, settings: dict[str, Any], now: float
) -> None:
    """Have an application's units upgrade to this charm."""
    _check_still_deployed(records, app)
    app.settings = _kept_settings(app, charm)
    app.announced_settings = None
    app.settings |= {k: deployment.convert_setting(charm, k, v) for k, v in settings.items()}
    app.charm = charm.key
    _add_new_peers(records, app, charm, now)


def _check_still_deployed(records: Records, app: Application) -> None:
    """An upload holds no lock, so the application's removal can finish meanwhile."""
    if records.applications.get(app.name) is not app:
        raise JujuError(f"application {go_quote(app.name)} not found")


def _new_resources(
    session: Session, host: ModelHost, app: Application, charm: Charm, uploads: dict[str, str]
) -> dict[str, Resource]:
    found = {}
    for key, value in uploads.items():
        revision = app.resources[key].revision + 1 if key in app.resources else 0
        found[key] = store_resource(host, app.name, charm, key, session.path(value), revision)
    return found


def _kept_settings(app: Application, charm: Charm) -> dict[str, Any]:
    """Keep values whose option still exists with a type that they fit."""
    kept = {}
    for name, value in app.settings.items():
        try:
            kept[name] = deployment.convert_setting(charm, name, value)
        except JujuError:
            continue
    return kept


def _add_new_peers(records: Records, app: Application, charm: Charm, now: float) -> None:
    from localjuju.records.entities import End, Relation  # noqa: PLC0415

    present = {end.endpoint for r in records.relations_of(app.name) if r.is_peer for end in r.ends}
    for endpoint, body in charm_package.endpoints(charm.metadata).items():
        if body["role"] == "peer" and endpoint not in present:
            number = records.model.take_number("relation")
            end = End(app.name, endpoint, "peer", body["interface"], body["scope"])
            records.relations[str(number)] = Relation(number, [end], since=now)


COMMANDS = {
    "attach": attach_resource,
    "attach-resource": attach_resource,
    "refresh": refresh,
    "upgrade-charm": refresh,
}
