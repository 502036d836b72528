"""Finds all that the charm has created on a unit, breaks each thing in turn, and checks the outcome.

Files, systemd units and accounts are whatever a blank machine lacks. Users and roles come from the cluster.
"""

import json
import os
import re
import shlex
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import PurePosixPath

from kvclient import Client, ClientTLS, KvClientError, RequestError
from tests.integration.etcd.controller import BASE, IS_LOCAL
from tests.integration.etcd.stories import CREDENTIALS, fetch_credentials, list_endpoints
from tests.kit.sweeps import FIRST_SEED
from tests.kit.waiting import wait_for

LIST_FILES = r"""find /etc /opt /usr/local/bin /var/lib /var/log /home {home}/* \
    -regextype egrep -regex '/var/(lib|log)/(juju|systemd|journal|dpkg|apt)|.*/(__pycache__|lost.found)' \
    -prune -o -print 2>/dev/null; true"""
NOT_THE_CHARMS = re.compile(
    r"^/etc/(\w+-|needrestart|.*\.d|.*\.wants)$|juju[^/]*$|/\.[^/]*$|/cores\.conf$|/aside-"
)
"""The distribution's backups and folders, Juju's files, half-written files, and what earlier tests left."""
NAMED_BY_THE_CHARM = re.compile(r"etcd|raftkv|^/var/lib/juju/storage/")
"""Real machines also differ in what cloud-init, snapd and automatic updates have written."""
IN_A_TREE = re.compile(r"^/opt/[^/]+/[^/]+/|/data/member|/archive/[^/]+/|/etcd-snapshots/")
STANDS_FOR_ITS_TREE = re.compile(
    r"(/bin/etcd|/raftkv/server/main\.py|/complete|/data\.mdb|/db|\.wal)$"
)
WRITTEN_WHEN_NEEDED = re.compile(
    r"^/home/|/(last-crash|untold|previous|options-seen|metrics-archive\.prom)$|/archive/(?!order)|\.wal$"
)
"""No hook has to write these again: the operator's downloads, caches, and log segments."""
HOOK = """systemctl stop 'etcd-wake-*.timer'
    JUJU_DISPATCH_PATH=hooks/update-status ./dispatch && status-get --format=json --include-data"""
"""It takes the place of the hook that a timer would run a little later."""
RESTART = """systemctl daemon-reload; systemctl stop {0}; timeout 10 systemctl start {0}"""
REPLACES_MEMBER = re.compile(r"step: (SetDataAside|BeginRepair|RemoveMember)")
FORGET_REPAIRS = """python3 -c "
import json; file = '/var/lib/etcd-charm/memory.json'; state = json.load(open(file))
json.dump(state | {'repairs': {}}, open(file, 'w'))" """
"""A week passes: the charm refuses a fourth repair within one."""
SHARES = 20
"""A sweep is split into this many tests. `FIRST_SEED` decides which faults come first."""


@dataclass(frozen=True)
class Fault:
    name: str
    script: str = "true"
    request: Callable[[Client], object] | None = None
    may_lose_data: bool = False


class Sweep:
    def __init__(self, juju, unit, folder, paused=""):
        self.juju, self.unit, self.paused = juju, unit, paused
        fetch_credentials(juju, folder, parameters={"cn": "viewer", "role": "read-all-keys"})
        for name, file in zip(CREDENTIALS, ("servers.crt", "root.crt", "root.key"), strict=True):
            (folder / name).write_text(self.run(f"cat /etc/etcd/charm/{file}"))
        self.tls = ClientTLS(*(str(folder / name) for name in CREDENTIALS))
        status = juju.status()
        self.url = list_endpoints(status)[list(status.apps["etcd"].units).index(unit)]
        self.service = "raftkvd" if juju.config("etcd")["engine"] == "raftkv" else "etcd-member"
        self.written = {}
        listed = juju.run(unit, "list-certificates").results["output"]
        issued = dict(re.findall(r"^(\S+) \w+ until \S+ role (\S+)$", listed, re.MULTILINE))
        # The charm gives nothing back to these: see `test_users_by_hand`.
        self.left_alone = {"theirs", *issued, *issued.values()}
        with self.connect() as client:  # the operator's own, which must stay
            client.role_add("theirs")
            client.user_add("theirs")
            client.user_grant_role("theirs", "theirs")
        self._discover()
        self._pause()
        self.expected = self._read_machine() | self._read_access()

    def run(self, script):
        return self.juju.exec(script, unit=self.unit, wait=600).stdout

    def connect(self):
        return Client([self.url], tls=self.tls, timeout_s=5)

    def _discover(self):
        before = set(self.juju.status().machines)
        self.juju.cli("add-machine", *(["--base", BASE] if BASE else []))
        (blank,) = set(self.juju.status().machines) - before
        self.juju.wait(
            lambda now: now.machines[blank].juju_status.current == "started", successes=1
        )

        def list_new(script):
            usual = self.juju.ssh(blank, f"sudo sh -c {shlex.quote(script)}")
            return sorted(set(self.run(script).splitlines()) - set(usual.splitlines()))

        self.data = PurePosixPath(self.run("readlink /var/lib/etcd-charm/data").strip())
        previous = self.run("readlink -e /opt/*/previous || echo none").strip()
        self.paths = [
            path
            for path in list_new(LIST_FILES.format(home=self.data.parent))
            if IS_LOCAL or NAMED_BY_THE_CHARM.search(path)
            if not NOT_THE_CHARMS.search(path) and not path.startswith(previous)
            if not IN_A_TREE.search(path) or STANDS_FOR_ITS_TREE.search(path)
        ]
        self.accounts = list_new("cut -d: -f1 /etc/passwd")
        self.units = re.findall(
            r"^/etc/systemd/system/([^/@\n]+)$", "\n".join(self.paths), re.MULTILINE
        )
        self.juju.cli("remove-machine", blank, "--force", "--no-prompt")

    def _pause(self):
        if self.paused:
            self.juju.run(self.paused, "pause", {"force": True})

    def _read_machine(self):
        """Return a line for each thing that has to be as it was."""
        lasting = [path for path in self.paths if not WRITTEN_WHEN_NEEDED.search(path)]
        script = f"""
            stat -c '%n: %F of %U:%G, mode %a' {shlex.join(lasting)}
            find {self.data} ! -user etcd
            for name in {shlex.join(self.units)}; do
                echo "$name: $(systemctl is-enabled $name), $(systemctl is-active $name)"
            done"""
        return set(self.run(script).splitlines())

    def _read_access(self):
        with self.connect() as client:
            found = {f"user {name}: {client.user_get(name)}" for name in client.user_list()}
            found |= {f"role {name}: {client.role_get(name)}" for name in client.role_list()}
            try:  # etcd 3.4 cannot say whether auth is on, but protects root only while it is
                client.user_revoke_role("root", "root")
            except RequestError:
                return found
            client.user_grant_role("root", "root")
            return found | {"auth is off"}

    def list_faults(self):
        faults = [*self._list_file_faults(), *self._list_access_faults()]
        faults += [Fault(f"delete account {one}", f"userdel -f {one}") for one in self.accounts]
        for verb in ("stop", "disable"):
            faults += [Fault(f"{verb} {one}", f"systemctl {verb} {one}") for one in self.units]
        return [one for one in faults if re.search(os.environ.get("FAULTS", ""), one.name)]

    def _list_file_faults(self):
        kinds = self.run(f"find {shlex.join(self.paths)} -maxdepth 0 -printf '%y %p\\n'; true")
        for kind, path in (line.split(" ", 1) for line in kinds.splitlines()):
            scripts = {"delete": 'rm -rf "$it"'}
            if kind != "l":
                scripts["empty"] = 'find "$it" -mindepth 1 -delete' if kind == "d" else ': >"$it"'
                scripts["disown"] = 'chown nobody:nogroup "$it"'
            is_data = self.data.is_relative_to(path) or self.data in PurePosixPath(path).parents
            # A repaired or restored member names its log segments anew.
            pattern = re.sub(r"[^/]*\.wal$", "*.wal", path)
            for verb, script in scripts.items():
                each = f'for it in {pattern}; do [ ! -e "$it" ] || {script}; done'
                yield Fault(f"{verb} {path}", each, may_lose_data=is_data and verb != "disown")

    def _list_access_faults(self):
        yield Fault("disable auth", request=lambda client: client.auth_disable())
        with self.connect() as client:
            names = {"user": client.user_list(), "role": client.role_list()}
        for kind, verb in ((kind, verb) for kind in names for verb in ("delete", "empty")):
            for name in sorted(set(names[kind]) - self.left_alone):
                yield Fault(f"{verb} {kind} {name}", request=partial(spoil, verb, kind, name))

    def check(self, fault, *, restarts):
        """Inject a fault, follow the status's remedy if it has one, and expect all to be as it was."""
        name = fault.name + (", then restart" if restarts else "")
        print(time.strftime("%T"), name, flush=True)
        wait_for(partial(self._write, f"before {name}"), 30, "a write")
        snapshot = ""
        if fault.may_lose_data and not self.paused:
            results = self.juju.run(self.unit, "snapshot", {"target": "/srv/sweep"}).results
            snapshot = results["snapshot"]["path"]
        process, steps = self._read_history()
        if fault.request:
            with self.connect() as client:
                fault.request(client)
        restart = RESTART.format(self.service) if restarts else ":"
        self.run(f"set -e; {fault.script}; set +e; {restart}; true")
        if name == f"stop {self.service}.service":
            assert "stopped by hand" in self.run(HOOK)
            self.juju.run(self.unit, "resume")
        if not restarts and not self.paused and name.startswith(("delete /", "empty /")):
            self.juju.run(self.unit, "status-detail")  # an action may come before any hook
        remedy = self._settle(name, accepts_blocked=fault.may_lose_data)
        process_after, steps_after = self._read_history()
        assert steps_after == steps, f"{name}: it gave up the member without a majority"
        if remedy:
            self._follow(remedy, snapshot)
            self._settle(name, accepts_blocked=False)
        elif self.paused and not restarts and not fault.may_lose_data:
            # raftkvd reaches its files through that link, and stops serving without it.
            stopping = (f"stop {self.service}.service", "delete /var/lib/etcd-charm/data")
            is_same = fault.name in stopping or process_after == process
            assert is_same, f"{name}: the member was restarted, and the quorum needs it"
        with self.connect() as client:
            assert dict(client.get_prefix("sweep/")) == self.written, f"{name}: writes are lost"

    def _read_history(self):
        """Return which process the member is, and how many steps have given up a member so far."""
        process, _, log = self.run(f"""
            systemctl show --value -p InvocationID {self.service}
            grep 'step: ' /var/log/juju/unit-{self.unit.replace("/", "-")}.log""").partition("\n")
        return process, len(REPLACES_MEMBER.findall(log))

    def _write(self, name):
        key = f"sweep/{name}".encode()
        try:
            with self.connect() as client:
                client.put(key, b"kept")
        except KvClientError:
            return False
        self.written[key] = b"kept"
        return True

    def _settle(self, name, *, accepts_blocked):
        """Run hooks until the unit has healed. Return its message if it is blocked by lost data."""
        usual = "2 of 3 members healthy" if self.paused else "cluster is healthy"
        seen = {}

        def has_settled():
            status = json.loads(self.run(HOOK).splitlines()[-1])
            seen.update(status, difference=None)
            if (
                accepts_blocked
                and status["status"] == "blocked"
                and "restore" in status["message"]
            ):
                return True
            if usual not in status["message"] or not self._write(f"after {name}"):
                return False
            seen["difference"] = self.expected ^ (self._read_machine() | self._read_access())
            return status["status"] != "blocked" and not seen["difference"]

        try:
            wait_for(has_settled, 30, name)
        except TimeoutError as error:
            raise AssertionError(f"{error}: {seen}") from None
        return seen["message"] if seen["status"] == "blocked" else ""

    def _follow(self, remedy, snapshot):
        print("   ", remedy, flush=True)
        if not self.paused:
            self.juju.run(self.unit, "restore", {"path": snapshot, "skip-backup": True})
        else:
            assert "start the others" in remedy
            self.resume()
            self.run(FORGET_REPAIRS)
            self._pause()
        self.run(f"rm -rf {self.data.parent}/aside-* /srv/sweep")

    def resume(self):
        self.juju.run(self.paused, "resume")

        def is_whole(status):
            units = status.apps["etcd"].units.values()
            return all("healthy with 3" in one.workload_status.message for one in units)

        self.juju.wait(is_whole, successes=1)


class SplitSweep(ExitStack):
    """Runs the shares of a sweep on one deployment, and deploys again after a failure."""

    def __init__(self, deploy):
        super().__init__()
        self._deploy, self._sweep, self._faults = deploy, None, []

    def check(self, share):
        if self._sweep is None:
            self._sweep = self.enter_context(self._deploy())
            self._faults = self._sweep.list_faults()
        try:
            assert self._faults, "FAULTS matches nothing"
            for fault in self._faults[(FIRST_SEED + share) % SHARES :: SHARES]:
                for restarts in (False, True):
                    self._sweep.check(fault, restarts=restarts)
        except Exception:
            self._sweep = None
            with self.pop_all():
                raise


def spoil(verb, kind, name, client):
    if name == "root":  # both engines protect it while auth is on
        client.auth_disable()
    if verb == "delete":
        getattr(client, f"{kind}_delete")(name)
    elif kind == "user":
        for role in client.user_get(name):
            client.user_revoke_role(name, role)
    elif name != "root":
        for permission in client.role_get(name):
            client.role_revoke_permission(name, permission.key, permission.range_end)
