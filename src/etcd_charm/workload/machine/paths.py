"""Paths on a unit, below one root."""

from pathlib import Path

from etcdwire.data_classes import frozen

USER = "etcd"
LOGIN_USER = "ubuntu"
"""The user of `juju ssh` and `juju scp`, who finds archives and snapshots in the home."""
SNAPSHOT_FOLDER = Path("/home", LOGIN_USER, "etcd-snapshots")


class _Rooted:
    """An attribute of `Paths`: an absolute path, moved below its root."""

    def __init__(self, path: str) -> None:
        self._relative = path.removeprefix("/")

    def __get__(self, paths: "Paths", _owner: type) -> Path:
        return paths.root / self._relative


@frozen
class Paths:
    """All paths of the charm. The daemon never reads anything below `charm`."""

    charm: Path
    root: Path = Path("/")

    engines = _Rooted("/opt/raftkv")
    """One directory per version of raftkv, and the link `current`."""
    engine = _Rooted("/opt/raftkv/current")
    """The link to the version of raftkv that starts next."""
    etcd_versions = _Rooted("/opt/etcd-engine")
    """One directory per version of etcd, and the link `current`."""
    etcd_program = _Rooted("/opt/etcd-engine/current/bin/etcd")
    """The etcd that starts next."""
    distribution = _Rooted("/usr/bin")
    """Where a distribution's packages put their programs."""
    commands = _Rooted("/usr/local/bin")
    """Where operators find the command line on the machine."""
    etc = _Rooted("/etc/etcd")
    """Configuration of the engine."""
    config = _Rooted("/etc/etcd/etcd.conf.yml")
    """The engine's configuration file."""
    environment = _Rooted("/etc/etcd/environment")
    """Variables for the command line, for root."""
    tls = _Rooted("/etc/etcd/tls")
    """Certificates and keys that the engine reads."""
    revoked = _Rooted("/etc/etcd/tls/client.crl")
    """Client certificates that are not welcome any more, as a list that engines read."""
    server_key = _Rooted("/etc/etcd/charm/server-request-rsa.key")
    """The key of this unit's certificate requests; it never leaves the unit."""
    former_server_key = _Rooted("/etc/etcd/charm/server-request.key")
    """The P-256 key of earlier charms' requests. After a rollback they fail on any other kind."""
    requests = _Rooted("/etc/etcd/charm/server-requests.pem")
    """This unit's certificate requests, newest first."""
    server_authority = _Rooted("/etc/etcd/charm/server-authority.crt")
    """The related authority of the server certificate; empty or absent for the charm's own."""
    server_due = _Rooted("/etc/etcd/charm/server-due")
    """When a related certificate next needs a hook, in seconds of Unix time; absent for never."""
    admin = _Rooted("/etc/etcd/charm")
    """The charm's own client certificate; only root may look inside."""
    trial_config = _Rooted("/run/etcd-charm/etcd.conf.yml")
    """The configuration that goes with `find_trial_file`."""
    last_stop = _Rooted("/run/etcd-charm/last-stop")
    """When and how the engine last ended, as systemd tells the wake script. No reboot keeps it."""
    crashes = _Rooted("/run/etcd-charm/crashes")
    """The Unix times of the engine's last crashes, from the same script."""
    in_charge = _Rooted("/run/etcd-charm/in-charge")
    """Exists while the member is the charm's to start: see `workload.manual_work`."""
    edited = _Rooted("/var/lib/etcd-charm/edited")
    """The last hand-edited version of each file that the charm has overwritten."""
    peer_urls = _Rooted("/etc/etcd/peer-urls")
    """Where Juju has the other units now. raftkvd rereads it."""
    needrestart = _Rooted("/etc/needrestart/conf.d/etcd-charm.conf")
    """What keeps needrestart from restarting members after an update of the system."""
    var = _Rooted("/var/lib/etcd-charm")
    """State of this unit."""
    occupant = _Rooted("/var/lib/etcd-charm/unit")
    """The name of the unit whose etcd this machine has. See `occupancy`."""
    local = _Rooted("/var/lib/etcd-charm/local")
    """Home of the data without attached storage."""
    data = _Rooted("/var/lib/etcd-charm/data")
    """The data directory of the engine: here, or a link to attached storage."""
    wake = _Rooted("/var/lib/etcd-charm/wake.sh")
    """The script that gives the charm a hook when the engine has stopped or crashed."""
    last_crash = _Rooted("/var/lib/etcd-charm/last-crash")
    """A file that the wake script touches when a crash of the engine triggers a hook."""
    watch = _Rooted("/var/lib/etcd-charm/watch.sh")
    """The script that starts `workload.watcher`."""
    options_seen = _Rooted("/var/lib/etcd-charm/options-seen")
    """A checksum of the options, while this unit has to notice that they change."""
    untold = _Rooted("/var/lib/etcd-charm/untold")
    """A mark for each service whose files systemd has not heard of. See `service.keep_files`."""
    audit_log = _Rooted("/var/log/etcd/audit.log")
    """Who changed what, as the engine logs it."""
    audit_rotation = _Rooted("/etc/logrotate.d/etcd-audit")
    """How logrotate treats that file."""
    metrics = _Rooted("/var/lib/etcd-charm/metrics.prom")
    """What the charm shows to Prometheus of this unit. See `charm_metrics`."""
    archive_metrics = _Rooted("/var/lib/etcd-charm/metrics-archive.prom")
    """What the archiver adds to that while it runs here."""
    archive = _Rooted("/var/lib/etcd-charm/archive")
    """The archiver's order with its secrets, its report, and changes on their way."""
    memory = _Rooted("/var/lib/etcd-charm/memory.json")
    """What only this machine knows."""

    @property
    def wheelhouse(self) -> Path:
        """The engine's wheels as packed into the charm."""
        return self.charm / "engine"

    @property
    def templates(self) -> Path:
        """Templates as packed into the charm."""
        return self.charm / "templates"

    def find_unit_file(self, service: str) -> Path:
        """Return the file of a systemd service."""
        return self.root / f"etc/systemd/system/{service}.service"

    def find_trial_file(self, service: str) -> Path:
        """Return the drop-in that starts the staged engine. No reboot keeps it."""
        return self.root / f"run/systemd/system/{service}.service.d/trial.conf"
