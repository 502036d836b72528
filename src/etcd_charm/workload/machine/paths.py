"""Paths on a unit, below one root."""

from pathlib import Path

from etcdwire.data_classes import frozen

USER = "etcd"
LOGIN_USER = "ubuntu"
"""The user of `juju ssh` and `juju scp`, who finds archives and snapshots in the home."""
SNAPSHOT_FOLDER = Path("/home", LOGIN_USER, "etcd-snapshots")


@frozen
class Paths:
    """All paths of the charm. The daemon never reads anything below `charm`."""

    charm: Path
    root: Path = Path("/")

    @property
    def wheelhouse(self) -> Path:
        """The engine's wheels as packed into the charm."""
        return self.charm / "engine"

    @property
    def templates(self) -> Path:
        """Templates as packed into the charm."""
        return self.charm / "templates"

    @property
    def engines(self) -> Path:
        """One directory per version of raftkv, and the link `current`."""
        return self.root / "opt/raftkv"

    @property
    def engine(self) -> Path:
        """The link to the version of raftkv that starts next."""
        return self.engines / "current"

    @property
    def etcd_versions(self) -> Path:
        """One directory per version of etcd, and the link `current`."""
        return self.root / "opt/etcd-engine"

    @property
    def etcd_program(self) -> Path:
        """The etcd that starts next."""
        return self.etcd_versions / "current/bin/etcd"

    @property
    def distribution(self) -> Path:
        """Where a distribution's packages put their programs."""
        return self.root / "usr/bin"

    @property
    def commands(self) -> Path:
        """Where operators find the command line on the machine."""
        return self.root / "usr/local/bin"

    @property
    def etc(self) -> Path:
        """Configuration of the engine."""
        return self.root / "etc/etcd"

    @property
    def config(self) -> Path:
        """The engine's configuration file."""
        return self.etc / "etcd.conf.yml"

    @property
    def environment(self) -> Path:
        """Variables for the command line, for root."""
        return self.etc / "environment"

    @property
    def tls(self) -> Path:
        """Certificates and keys that the engine reads."""
        return self.etc / "tls"

    @property
    def revoked(self) -> Path:
        """Client certificates that are not welcome any more, as a list that engines read."""
        return self.tls / "client.crl"

    @property
    def server_key(self) -> Path:
        """The key of this unit's certificate requests; it never leaves the unit."""
        return self.admin / "server-request-rsa.key"

    @property
    def former_server_key(self) -> Path:
        """The P-256 key of earlier charms' requests. After a rollback they fail on any other kind."""
        return self.admin / "server-request.key"

    @property
    def requests(self) -> Path:
        """This unit's certificate requests, newest first."""
        return self.admin / "server-requests.pem"

    @property
    def server_authority(self) -> Path:
        """The related authority of the server certificate; empty or absent for the charm's own."""
        return self.admin / "server-authority.crt"

    @property
    def server_due(self) -> Path:
        """When a related certificate next needs a hook, in seconds of Unix time; absent for never."""
        return self.admin / "server-due"

    @property
    def admin(self) -> Path:
        """The charm's own client certificate; only root may look inside."""
        return self.etc / "charm"

    def find_unit_file(self, service: str) -> Path:
        """Return the file of a systemd service."""
        return self.root / f"etc/systemd/system/{service}.service"

    def find_trial_file(self, service: str) -> Path:
        """Return the drop-in that starts the staged engine. No reboot keeps it."""
        return self.root / f"run/systemd/system/{service}.service.d/trial.conf"

    @property
    def trial_config(self) -> Path:
        """The configuration that goes with that drop-in."""
        return self.root / "run/etcd-charm/etcd.conf.yml"

    @property
    def last_stop(self) -> Path:
        """A file that the wake script touches whenever the engine ends. No reboot keeps it."""
        return self.root / "run/etcd-charm/last-stop"

    @property
    def crashes(self) -> Path:
        """The Unix times of the engine's last crashes, from the same script."""
        return self.root / "run/etcd-charm/crashes"

    @property
    def in_charge(self) -> Path:
        """Exists while the member is the charm's to start: see `workload.manual_work`."""
        return self.root / "run/etcd-charm/in-charge"

    @property
    def edited(self) -> Path:
        """The last hand-edited version of each file that the charm has overwritten."""
        return self.var / "edited"

    @property
    def peer_urls(self) -> Path:
        """Where Juju has the other units now. raftkvd rereads it."""
        return self.etc / "peer-urls"

    @property
    def needrestart(self) -> Path:
        """What keeps needrestart from restarting members after an update of the system."""
        return self.root / "etc/needrestart/conf.d/etcd-charm.conf"

    @property
    def var(self) -> Path:
        """State of this unit."""
        return self.root / "var/lib/etcd-charm"

    @property
    def occupant(self) -> Path:
        """The name of the unit whose etcd this machine has. See `occupancy`."""
        return self.var / "unit"

    @property
    def local(self) -> Path:
        """Home of the data without attached storage."""
        return self.var / "local"

    @property
    def data(self) -> Path:
        """The data directory of the engine: here, or a link to attached storage."""
        return self.var / "data"

    @property
    def wake(self) -> Path:
        """The script that gives the charm a hook when the engine has stopped or crashed."""
        return self.var / "wake.sh"

    @property
    def last_crash(self) -> Path:
        """A file that the wake script touches when a crash of the engine triggers a hook."""
        return self.var / "last-crash"

    @property
    def watch(self) -> Path:
        """The script that starts `workload.watcher`."""
        return self.var / "watch.sh"

    @property
    def options_seen(self) -> Path:
        """A checksum of the options, while this unit has to notice that they change."""
        return self.var / "options-seen"

    @property
    def untold(self) -> Path:
        """A mark for each service whose files systemd has not heard of. See `service.keep_files`."""
        return self.var / "untold"

    @property
    def audit_log(self) -> Path:
        """Who changed what, as the engine logs it."""
        return self.root / "var/log/etcd/audit.log"

    @property
    def audit_rotation(self) -> Path:
        """How logrotate treats that file."""
        return self.root / "etc/logrotate.d/etcd-audit"

    @property
    def metrics(self) -> Path:
        """What the charm shows to Prometheus of this unit. See `charm_metrics`."""
        return self.var / "metrics.prom"

    @property
    def archive_metrics(self) -> Path:
        """What the archiver adds to that while it runs here."""
        return self.var / "metrics-archive.prom"

    @property
    def archive(self) -> Path:
        """The archiver's order with its secrets, its report, and changes on their way."""
        return self.var / "archive"

    @property
    def memory(self) -> Path:
        """What only this machine knows."""
        return self.var / "memory.json"
