"""The files in `systemd/`, installed as the manual says on machines with a real systemd."""

import shutil
import subprocess
import sys

import jubilant
import pytest

from tests.integration.etcd.conftest import ROOT, open_model
from tests.integration.etcd.manual.reader import inject
from tests.kit.pages import Page, Shell
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

PAGE = "docs/how-to/run-raftkvd-without-juju.md"
NOTHING = ROOT / "tests/integration/localjuju/charms/nothing"


class Machine:
    """Root's shell on a machine, which keeps its exports between commands."""

    def __init__(self, juju: jubilant.Juju, unit: str) -> None:
        self._juju, self.unit = juju, unit
        self._exports = ["export PATH=/opt/raftkv/bin:$PATH"]

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        script = "\n".join(["exec 2>&1; umask 027; cd /srv", *self._exports, command])
        if command.startswith("export "):
            self._exports.append(command)
        try:
            task = self._juju.exec(script, unit=self.unit, wait=600)
        except jubilant.TaskError as error:
            task = error.task
        return subprocess.CompletedProcess(command, task.return_code, task.stdout)

    def show(self, name: str, service: str = "raftkvd") -> str:
        return self.run(f"systemctl show --value -p {name} {service}").stdout.strip()

    def wait_ready(self) -> None:
        wait_for(lambda: self.show("ActiveState") == "active", 60, "the member is ready")


@pytest.fixture
def juju():
    with open_model("ipv4") as model:
        yield model


def test_members_start_restart_and_are_backed_up(juju, tmp_path):
    checkout = tmp_path / "checkout"
    shutil.copytree(ROOT / "systemd", checkout / "systemd")
    subprocess.run([sys.executable, "-m", "pip", "wheel", "-qw", checkout, ROOT], check=True)
    charm = tmp_path / "nothing.charm"
    shutil.move(shutil.make_archive(str(charm), "zip", NOTHING), charm)
    juju.deploy(charm, "host", num_units=3)
    units = juju.wait(jubilant.all_agents_idle).apps["host"].units
    addresses = [unit.public_address for unit in units.values()]

    for number, unit in enumerate(units, 1):
        machine = Machine(juju, unit)
        page = Page(PAGE, machine)
        for example, address in enumerate(addresses, 1):
            page.replace(f"10.0.0.{example}", address)
        page.replace("m1 ADDRESS=10.0.0.1", f"m{number} ADDRESS={addresses[number - 1]}")
        # Machines have no registry, and so no S3. One of them is enough to try the share's path.
        page.replace("pip install '.[s3]'", "pip install --no-index *.whl")
        page.replace("s3://backups", "file:///mnt/raftkv-backup")
        install = [page.prepare(word) for word in ("pip install", "useradd")]
        create_keys = " && ".join(page.prepare("openssl") for _ in range(3))
        if number == 1:
            done = Shell(checkout, {}).run(f"{create_keys} && tar cf ../files.tar *")
            assert done.returncode == 0, done.stdout
        juju.scp(tmp_path / "files.tar", f"{unit}:files.tar")
        done = machine.run(
            " && ".join(["tar xf ~ubuntu/files.tar", "mkdir /mnt/raftkv-backup", *install])
        )
        assert done.returncode == 0, done.stdout
        page.run("systemctl enable")

    for unit in units:
        Machine(juju, unit).wait_ready()
    assert page.run("endpoint health").count("is healthy") == 3
    page.run("auth enable")
    assert machine.run("raftkvctl put greeting hello").returncode == 0
    assert "Revision 2 can be restored" in page.run("snapshot verify")
    page.leave("test_pages_without_juju replaces a member")

    assert machine.run(f"stat -c %U /proc/{machine.show('MainPID')}").stdout.strip() == "raftkv"
    fed = machine.show("WatchdogTimestampMonotonic")
    wait_for(lambda: machine.show("WatchdogTimestampMonotonic") != fed, 60, "the watchdog is fed")
    assert machine.show("NRestarts") == "0"
    machine.run("systemctl kill --signal=KILL raftkvd")
    wait_for(lambda: machine.show("NRestarts") == "1", 30, "systemd restarts the member")
    machine.wait_ready()
    machine.run(f"kill -TERM {machine.show('MainPID')}")
    wait_for(lambda: machine.show("NRestarts") == "2", 30, "also after a stray SIGTERM")
    machine.wait_ready()
    machine.run("systemctl stop raftkvd")
    assert (machine.show("ActiveState"), machine.show("Result")) == ("inactive", "success")

    # The timer makes up for a backup that it missed while the machine was off.
    timer = "raftkv-backup.timer"
    overdue = machine.run(
        f"sed -i /RandomizedDelaySec/d /etc/systemd/system/{timer} && "
        f"touch -d '2 days ago' /var/lib/systemd/timers/stamp-{timer} && "
        "raftkvctl put greeting again && sync -f /etc"
    )
    assert overdue.returncode == 0, overdue.stdout
    inject(juju, "crash", machine.unit)
    inject(juju, "start", machine.unit)
    machine.wait_ready()
    verify = "raftkvctl snapshot verify $REPOSITORY"
    verify += " --encryption-key-file snapshot.key"
    wait_for(lambda: "Revision 3 " in machine.run(verify).stdout, 30, "the timer saves a snapshot")

    others = [Machine(juju, unit) for unit in units if unit != machine.unit]
    check_boot_without_quorum(juju, machine, others)
    remove = "raftkvctl member remove $(raftkvctl member list | grep m3, | cut -d, -f1)"
    wait_for(lambda: machine.run(remove).returncode == 0, 30, "the member is removed")
    wait_for(lambda: machine.show("ActiveState") == "inactive", 30, "it stays stopped")
    assert (
        machine.run("journalctl -b -u raftkvd | grep -c 'starting member'").stdout.strip() == "1"
    )


def check_boot_without_quorum(juju, machine, others):
    for other in others:
        other.run("systemctl stop raftkvd")
    inject(juju, "crash", machine.unit)
    inject(juju, "start", machine.unit)
    wait_for(lambda: machine.show("StatusText") == "waiting for a leader", 30, "it has no quorum")
    wait_for(lambda: machine.show("ActiveState", "multi-user.target") == "active", 30, "the boot")
    for other in others:
        other.run("systemctl start raftkvd")
    machine.wait_ready()
