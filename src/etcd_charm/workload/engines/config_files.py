"""The engine's configuration, its systemd unit and the operator's environment, by jinja2.

The only module that knows `jinja2`. An unknown variable in a template is an error, never an empty
string: an empty `trusted-ca-file` would switch a check off.
"""

import json
import os
import re
import shlex
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path

import jinja2

from etcd_charm.workload.engines import service
from etcd_charm.workload.engines.interface import Engine, Followed, Wanted
from etcd_charm.workload.machine import host, sandbox
from etcd_charm.workload.machine.paths import USER, Paths
from etcd_charm.workload.machine.state import FirstStart
from etcd_charm.workload.moves import NOWHERE, FormerListeners
from etcdwire.data_classes import frozen

LEAST_FREE_PORT = 1024
"""Users other than root need a capability to listen below this port."""


@frozen
class Rendered:
    """The texts."""

    config: str
    unit_file: str
    environment: str
    wake: str
    watch: str
    watch_unit: str
    needrestart: str
    audit_rotation: str
    """Empty without an audit log."""


@frozen
class StartMode:
    """What is particular to the next start; none of it for a member in its steady state."""

    first_start: FirstStart | None = None
    former: FormerListeners = NOWHERE
    is_forced: bool = False
    """Remove all other members: the quorum is lost for good, or the data came from elsewhere."""


STEADY = StartMode()


@cache
def _open_templates(folder: Path) -> jinja2.Environment:
    """Return the templates. Their compiled form is kept next to them, as Python does: each
    hook is a new process, and compiling takes a tenth of its time.
    """
    compiled = folder / "__pycache__"
    with suppress(OSError):
        compiled.mkdir(mode=0o755, exist_ok=True)
    return jinja2.Environment(
        loader=jinja2.FileSystemLoader(folder),
        undefined=jinja2.StrictUndefined,
        keep_trailing_newline=True,
        trim_blocks=True,
        autoescape=False,  # noqa: S701 - the output is YAML and ini, values go through `tojson`
        bytecode_cache=(
            jinja2.FileSystemBytecodeCache(str(compiled)) if os.access(compiled, os.W_OK) else None
        ),
    )


def render_files(
    paths: Paths,
    engine: Engine,
    wanted: Wanted,
    home: Path,
    mode: StartMode,
) -> Rendered:
    """Render all files of the engine.

    With a first start the configuration says how to found or join. Without it, the member has
    data, which outranks these keys; they then hold what stays true: itself, and `existing`, so
    that a lost data directory can never found a second cluster.
    """
    options = dict(engine.list_options(wanted.settings))
    top, client_tls = engine.list_client_options(paths.revoked)
    if wanted.settings.tls:
        options.update(top)
    if mode.is_forced:
        options["force-new-cluster"] = True
    options.update(list_follow_options(paths, wanted.followed))
    steady = FirstStart(f"{wanted.member_name}={wanted.peer_url}", "existing")
    settings, former = wanted.settings, mode.former
    ports = [settings.client_port, settings.peer_port, settings.legacy_port]
    ports += [settings.metrics_ports[0], former.client_port, former.peer_port]
    context = {
        "wanted": wanted,
        "settings": wanted.settings,
        "paths": paths,
        "home": home,
        "engine": engine,
        "options": options,
        "client_tls": client_tls,
        "wake_unit": service.name_wake(wanted.unit, "stopped"),
        "wake_properties": shlex.join(service.list_wake_properties()),
        "wake_command": shlex.join(service.list_wake_command(wanted.unit, paths.charm)),
        "watch_command": _format_watch_command(paths, engine, wanted, former),
        "installed_ns": Path(__file__).stat().st_ctime_ns,
        "user": USER,
        "sandbox": sandbox.render(paths, sandbox.LOW_PORTS),
        "watch_sandbox": sandbox.render(
            paths, sandbox.OPEN_FILES if engine.name == "etcd" else ""
        ),
        "memory_limit_bytes": settings.memory_limit_bytes,
        "first": mode.first_start or steady,
        "is_first_start": mode.first_start is not None,
        "watch_service": service.WATCH,
        "proxy_variables": " ".join(host.PROXY_VARIABLES),
        "needs_low_port": any(0 < port < LEAST_FREE_PORT for port in ports),
        "listen_client": list_client_listeners(wanted, former),
        "listen_peer": list_peer_listeners(wanted, former),
        "listen_metrics": list_metrics_listeners(wanted, former),
    }

    def render(name: str) -> str:
        return _open_templates(paths.templates).get_template(name).render(context)

    return Rendered(
        config=render("etcd.conf.yml.j2"),
        unit_file=render("engine.service.j2"),
        environment=render("environment.j2"),
        wake=render("wake.sh.j2"),
        watch=render("watch.sh.j2"),
        watch_unit=render("watch.service.j2"),
        needrestart=render("needrestart.conf.j2"),
        audit_rotation=render("audit.logrotate.j2") if settings.audit_log != "off" else "",
    )


def _format_watch_command(
    paths: Paths, engine: Engine, wanted: Wanted, former: FormerListeners
) -> str:
    fields = {
        "unit": wanted.unit,
        "service": engine.service,
        "peer_ports": sorted({wanted.settings.peer_port, former.peer_port} - {0}),
        "quota_bytes": wanted.settings.quota_bytes,
        "metrics_url": list_metrics_listeners(wanted, former),
        "etcd_url": wanted.client_url if engine.name == "etcd" else "",
    }
    program = [sys.executable, "-S", "-B", "-m", "etcd_charm.workload.watcher"]
    return shlex.join([*program, str(paths.charm), json.dumps(fields)])


def write_scripts(paths: Paths, files: Rendered) -> None:
    """Write all that takes effect without a restart of the member."""
    host.write_file(paths.environment, files.environment, mode=0o600)
    host.write_file(paths.wake, files.wake, mode=0o755)
    host.write_file(paths.needrestart, files.needrestart, mode=0o644)
    if files.audit_rotation:
        host.write_file(paths.audit_rotation, files.audit_rotation, mode=0o644)
    else:
        paths.audit_rotation.unlink(missing_ok=True)
    unit = {paths.find_unit_file(service.WATCH): (files.watch_unit, 0o644)}
    service.keep_files(paths, "engine", unit, service.reload_units)
    script = {paths.watch: (files.watch, 0o755)}
    service.keep_files(paths, service.WATCH, script, service.renew_watch)


def write_peer_urls(paths: Paths, wanted: Wanted) -> None:
    """Tell raftkvd where the other units are. Without a quorum, its member list cannot follow them."""
    if wanted.settings.engine == "raftkv":
        lines = "".join(f"{name}={url}\n" for name, url in sorted(wanted.peer_urls))
        host.write_file(paths.peer_urls, lines, mode=0o640, group=USER)


def write_service(paths: Paths, engine: Engine, files: Rendered) -> None:
    """Write what the member starts with from now on, also after a reboot."""
    host.write_file(paths.config, files.config, mode=0o640, group=USER)
    unit = {paths.find_unit_file(engine.service): (files.unit_file, 0o644)}
    service.keep_files(paths, "engine", unit, service.reload_units)


def keep_service(paths: Paths, engine: Engine) -> bool:
    """Restore the owner and mode of those files; return `False` if one is missing or empty."""
    for file, mode, group in (
        (paths.config, 0o640, USER),
        (paths.find_unit_file(engine.service), 0o644, "root"),
    ):
        if not file.is_file() or not (content := file.read_bytes()):
            return False
        host.write_file(file, content, mode=mode, group=group)
    return True


def list_follow_options(paths: Paths, followed: Followed | None) -> dict[str, str]:
    """Return the options that name the cluster to follow, and the files with credentials."""
    if followed is None:
        return {}
    options = {"follow": ",".join(followed.endpoints), "follow-user": followed.user}
    for option, name, content in (
        ("follow-trusted-ca-file", "followed-ca.pem", followed.ca),
        ("follow-cert-file", "followed.pem", followed.certificate),
        ("follow-key-file", "followed.key", followed.key),
        ("follow-password-file", "followed.password", followed.password),
    ):
        options[option] = str(paths.tls / name) if content else ""
    return {option: value for option, value in options.items() if value}


def read_followed(paths: Paths) -> Followed | None:
    """Return the cluster to follow as the present files have it; `None` without them."""
    try:
        lines = re.findall(r'^(follow[a-z-]*): (".*")$', paths.config.read_text(), re.MULTILINE)
        options = {option: json.loads(value) for option, value in lines}
        files = {o: Path(file).read_text() for o, file in options.items() if o.endswith("-file")}
    except (FileNotFoundError, ValueError):
        return None
    if "follow" not in options:
        return None
    return Followed(
        tuple(options["follow"].split(",")),
        ca=files.get("follow-trusted-ca-file", ""),
        certificate=files.get("follow-cert-file", ""),
        key=files.get("follow-key-file", ""),
        user=options.get("follow-user", ""),
        password=files.get("follow-password-file", ""),
    )


def list_client_listeners(wanted: Wanted, former: FormerListeners = NOWHERE) -> str:
    """Return the listener URLs for clients; the legacy port is plain, and on loopback only."""
    settings, addresses = wanted.settings, wanted.addresses
    own = addresses.client_bind
    scheme = "https" if settings.tls else "http"
    urls: list[str] = []
    taken = (settings.peer_port, former.peer_port, settings.legacy_port)
    for bind, port in (
        (own, settings.client_port),
        (former.client_bind or own, former.client_port),
    ):
        if port and (port == settings.client_port or port not in taken):
            everywhere = settings.bind_to_all_interfaces and port not in former.shared
            urls += list_listeners(bind, port, everywhere=everywhere, loopback=True, scheme=scheme)
    bind = addresses.applications_bind
    if bind and not settings.bind_to_all_interfaces:
        urls.append(f"{scheme}://{bracket(bind)}:{settings.client_port}")
    if settings.legacy_port:
        urls.append(f"http://127.0.0.1:{settings.legacy_port}")
    return ",".join(dict.fromkeys(urls))


def list_peer_listeners(wanted: Wanted, former: FormerListeners = NOWHERE) -> str:
    """Return the listener URLs for members."""
    settings, own = wanted.settings, wanted.addresses.peer_bind
    urls: list[str] = []
    taken = (settings.client_port, settings.legacy_port)
    for bind, port in ((own, settings.peer_port), (former.peer_bind or own, former.peer_port)):
        if port and (port == settings.peer_port or port not in taken):
            everywhere = settings.bind_to_all_interfaces and port not in former.shared
            urls += list_listeners(bind, port, everywhere=everywhere, loopback=False)
    return ",".join(dict.fromkeys(urls))


def list_metrics_listeners(wanted: Wanted, former: FormerListeners = NOWHERE) -> str:
    """Return the listener URL for metrics, which needs no certificate: on loopback only.

    Until the next restart there is none where a former port is still served.
    """
    port, _ = wanted.settings.metrics_ports
    return (
        f"http://127.0.0.1:{port}"
        if port and port not in (former.client_port, former.peer_port)
        else ""
    )


def list_listeners(
    bind: str, port: int, *, everywhere: bool, loopback: bool, scheme: str = "https"
) -> list[str]:
    """Return the listener URLs of one plane."""
    if everywhere:
        return [f"{scheme}://{'[::]' if ':' in bind else '0.0.0.0'}:{port}"]
    urls = [f"{scheme}://{bracket(bind)}:{port}"]
    if loopback:
        urls.append(f"{scheme}://127.0.0.1:{port}")
    return urls


def bracket(address: str) -> str:
    """Return an address as a URL wants it: an IPv6 one in brackets."""
    return f"[{address}]" if ":" in address else address


def unbracket(name: str) -> str:
    """Return the address in the host part of a URL."""
    return name.strip("[]")
