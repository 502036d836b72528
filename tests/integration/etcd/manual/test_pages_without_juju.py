"""Runs the manual's commands for a standalone `raftkvd`, in a network namespace of their own."""

import os
import re
import select
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from kvbackup.repository.layout import read_second
from kvbackup.repository.retention import DAY_S
from raftkv.server.settings.config import check
from raftkv.server.settings.flags import read
from tests.integration.etcd.programs import find_program
from tests.kit.authority import Authority
from tests.kit.pages import ROOT, Page, Shell, read_blocks
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.long]


@pytest.fixture
def folder(tmp_path):
    (tmp_path / ".venv").symlink_to(ROOT / ".venv")
    return tmp_path


@contextmanager
def open_network() -> Iterator[str]:
    """A network of its own with the pages' addresses, so that no port is anybody else's."""
    name = f"pages-{os.getpid()}-{time.monotonic_ns() % 10_000}"
    subprocess.run(["ip", "netns", "add", name], check=True)
    try:
        for words in (
            "link set lo up",
            *(f"addr add 10.0.0.{n}/32 dev lo" for n in range(1, 5)),
        ):
            subprocess.run(["ip", "-n", name, *words.split()], check=True)
        yield name
    finally:
        subprocess.run(["ip", "netns", "del", name], check=True)


@contextmanager
def open_daemon(network: str, folder: Path, command: str) -> Iterator[subprocess.Popen[bytes]]:
    """A page's command that does not end by itself."""
    words = command.partition(" #")[0].strip().removesuffix("&")
    environment = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
    with (folder / "daemons.log").open("ab") as log:
        process = subprocess.Popen(
            ["ip", "netns", "exec", network, "sh", "-c", f"exec {words}"],
            cwd=folder, env=environment, stdout=log, stderr=log, stdin=subprocess.DEVNULL,
        )  # fmt: skip
    try:
        yield process
    finally:
        process.terminate()
        process.wait(timeout=30)


def wait_serving(shell: Shell, flags: str = "") -> None:
    command = f"raftkvctl {flags} endpoint health"
    wait_for(lambda: shell.run(command).returncode == 0, 90, command)


def test_readme(folder):
    (folder / "venv").symlink_to(ROOT / ".venv")
    with open_network() as network:
        shell = Shell(folder, {}, network)
        page = Page("README.md", shell)
        page.skip("./run demo", "it has a test of its own")
        page.skip("./run test", "it runs this test")
        page.skip("./run pack", "the charm is packed")
        page.skip("juju deploy", "test_pages deploys it")
        page.skip("pip install .", "the checkout's .venv has it")
        with open_daemon(network, folder, page.prepare("raftkvd")):
            wait_serving(shell)
            page.run("put feature/dark-mode", shows="OK")
            page.end()
            (program,) = read_blocks("README.md", "python")
            command = ["ip", "netns", "exec", network, sys.executable, "-uc", program]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
                output = process.stdout
                assert output is not None

                def is_printed() -> bool:
                    """The program's watch may begin after the first write."""
                    shell.run("raftkvctl put feature/dark-mode off")
                    return bool(select.select([output], [], [], 1)[0])

                try:
                    assert output.readline() == "b'on'\n"
                    wait_for(is_printed, 30, "the program prints a change")
                    assert output.readline() == "b'feature/dark-mode' b'off'\n"
                finally:
                    process.terminate()


def test_use_the_python_client(folder):
    for path, name in zip(Authority(folder, "ca").issue("me"), ("crt", "key"), strict=True):
        path.rename(folder / f"client.{name}")
    with open_network() as network, open_daemon(network, folder, "raftkvd"):
        shell = Shell(folder, {}, network)
        wait_serving(shell)
        for program in read_blocks("docs/how-to/use-the-python-client.md", "python"):
            done = shell.run(shlex.join([sys.executable, "-c", program]))
            assert done.returncode == 0, done.stdout
            assert done.stdout.split() == re.findall(r"print\(.*  # (.*)", program)


class Machine:
    """A folder that stands for a machine's root. Its services run without systemd, as this user."""

    def __init__(self, folder: Path, name: str) -> None:
        self.root = folder / name
        self.units = self.root / "etc/systemd/system"
        self.units.mkdir(parents=True)
        (self.root / "var/lib").mkdir(parents=True)

    def relocate(self, text: str) -> str:
        text = re.sub(r"/etc/|/var/lib/", lambda found: f"{self.root}{found[0]}", text)
        return text.replace("/opt/raftkv", f"{self.root.parent}/opt").replace(" -g raftkv", "")

    def install(self, shell: Shell, commands: list[str]) -> None:
        done = shell.run(self.relocate(" && ".join(commands)))
        assert done.returncode == 0, done.stdout
        for path in self.root.glob("etc/**/*.*"):
            if path.suffix in (".service", ".yml", ".env"):
                path.write_text(self.relocate(path.read_text()))
            if path.suffix in (".key", ".env"):
                assert path.stat().st_mode & 0o007 == 0, path

    def read_command(self, service: str) -> str:
        settings = dict(re.findall(r"(?m)^(\w+)=(.*)", (self.units / service).read_text()))
        script = f". {settings.get('EnvironmentFile', os.devnull)}; exec {settings['ExecStart']}"
        return shlex.join(["env", "-i", "sh", "-ac", script])


def install_for_all_users(folder: Path, command: str) -> None:
    shell = Shell(folder, {})
    done = shell.run(f"umask 027; {command}")
    assert done.returncode == 0, done.stdout
    assert shell.run("find opt ! -perm -o+r").stdout == ""


def test_run_raftkvd_and_recover_from_lost_quorum(folder):
    (folder / "systemd").symlink_to(ROOT / "systemd")
    machines = {number: Machine(folder, f"m{number}") for number in (1, 2, 3, 4)}
    first = machines[1]
    with open_network() as network, ExitStack() as stack:
        page = Page("docs/how-to/run-raftkvd-without-juju.md", Shell(folder, {}))
        page.replace("/opt/raftkv", str(folder / "opt"))
        page.replace("pip install '.[s3]'", f"pip install {ROOT}")
        page.replace("s3://backups", f"file://{folder}/backups")
        install_for_all_users(folder, page.prepare("pip install"))
        page.skip("useradd", "it would change this machine")
        shell = Shell(folder, {}, network)
        page.use(shell)
        page.run("export CLUSTER")
        strict = "openssl verify -x509_strict -CAfile"  # as Python 3.13 checks them
        assert shell.run(f"{strict} ca.crt m1.crt admin.crt").returncode == 0
        assert shell.run(f"{strict} peer-ca.crt peer-m1.crt").returncode == 0
        assert shell.run(f"{strict} peer-ca.crt admin.crt").returncode != 0
        words = ("install", "install", "install", "sed", "install", "needrestart")
        steps = [page.prepare(word) for word in words]
        service, timer = page.prepare("systemctl enable").split()[-2:]

        def start(machine: Machine) -> subprocess.Popen[bytes]:
            return stack.enter_context(open_daemon(network, folder, machine.read_command(service)))

        def set_up(number: int, variables: str = "") -> subprocess.Popen[bytes]:
            own = f"export NAME=m{number} ADDRESS=10.0.0.{number} {variables}"
            machines[number].install(shell, [own, *steps])
            return start(machines[number])

        members = [set_up(number) for number in (3, 2, 1)]
        verified = shell.run(f"systemd-analyze verify {first.units}/{{*.service,{timer}}}")
        assert verified.returncode == 0, verified.stdout
        assert "raftkv" not in verified.stdout
        settings = first.root / "etc/raftkv/raftkvd.yml"
        assert check(read([f"--config-file={settings}"], {})).compaction_retention == 3_600_000
        page.run("ETCDCTL_CACERT")
        wait_serving(shell)
        assert page.run("endpoint health").count("is healthy") == 3
        page.run("auth enable")
        backup = page.prepare("systemctl start").split()[-1]
        save_for_nine_days(
            shell, folder, [machines[number].read_command(backup) for number in (1, 2, 3)]
        )
        page.run("snapshot verify")
        page.replace("<old id>", re.findall(r"(\w+), started, m3", page.run("member list"))[0])
        page.run("member remove")
        members.pop(0).wait(timeout=60)
        (cluster,) = re.findall(r'ETCD_INITIAL_CLUSTER="(.*)"', page.run("member add"))
        page.end()
        members.append(set_up(4, f"CLUSTER={cluster} STATE=existing"))
        wait_serving(shell, "--endpoints https://10.0.0.4:2379")

        shell.run("raftkvctl put greeting hello")
        for member in members:
            member.kill()
            member.wait()
        page = Page("docs/how-to/recover-without-juju.md", shell)
        page.replace("/var/lib/", first.relocate("/var/lib/"))
        page.run("inspect", shows="lastTerm")
        flag = page.prepare("--force-new-cluster").removeprefix("raftkvd <usual flags> --")
        settings.write_text(f"{settings.read_text()}{flag}: true\n")
        survivor = start(first)
        wait_serving(shell, "--endpoints https://10.0.0.1:2379")
        assert page.run("member list").count("started") == 1
        page.leave("test_unattended_bucket restores the charm's bucket")
        assert shell.run("raftkvctl get greeting").stdout.split() == ["greeting", "hello"]

        saved = shell.run(first.read_command(backup))
        assert saved.returncode == 0, saved.stdout
        survivor.kill()
        survivor.wait()
        settings.write_text(settings.read_text().replace(f"{flag}: true\n", ""))
        restore_three(shell, folder, machines, start, backup)


def save_for_nine_days(shell, folder, commands):
    """All machines save into one repository, which keeps a snapshot of each of the last seven days."""
    today = time.time() + 8 * DAY_S  # the certificates are not valid in the past
    for days, command in [(8, 0), *((7 - day, day % 3) for day in range(8)), (0, 0), (0, 2)]:
        shifted = commands[command].replace("; exec ", f"; exec faketime -f +{8 - days}d ")
        saved = shell.run(shifted)
        assert saved.returncode == 0, saved.stdout
    assert [path.name for path in (folder / "backups").iterdir()] == ["etcd"]
    kept = [read_second(path.name) for path in folder.glob("backups/etcd/scheduled/etcd-*")]
    assert {round((today - second) / DAY_S) for second in kept} >= set(range(8))


def restore_three(shell, folder, machines, start, backup):
    """The third machine comes after the others have started, and have saved a snapshot."""
    blocks = read_blocks("docs/how-to/back-up-without-juju.md", "shell")
    restore = next(one for one in blocks if "snapshot restore" in one).strip()
    restore = restore.replace("s3://backups", f"file://{folder}/backups")
    said = shell.run(f"{restore} --encryption-key-file snapshot.key").stdout
    commands = ["true", *re.findall("raftkvctl snapshot restore .*", said)]
    assert len(commands) == 3, said
    for number, command in enumerate(commands, 1):
        if number == 3:
            wait_serving(shell, "--endpoints https://10.0.0.1:2379")
            assert shell.run(machines[1].read_command(backup)).returncode == 0
        data = machines[number].relocate("/var/lib/raftkv")
        done = shell.run(f"{command} && rm -r {data} && mv m{number}.new {data}")
        assert done.returncode == 0, done.stdout
        start(machines[number])
    wait_serving(shell)
    late = shell.run("ETCDCTL_ENDPOINTS=https://10.0.0.3:2379 raftkvctl get greeting")
    assert late.stdout.split() == ["greeting", "hello"]


def test_back_up_and_restore(folder):
    with open_network() as network:
        shell = Shell(folder, {}, network)
        page = Page("docs/how-to/back-up-without-juju.md", shell)
        page.replace("<one member>", "127.0.0.1:2379")

        page.replace("s3://backups", f"file://{folder}/backups")
        page.replace(",m2=https://10.0.0.2:2380,m3=https://10.0.0.3:2380", "")  # see restore_three

        def write_until_archived(
            value: str, segments: str = "backups/etcd/changes/*/*.enc"
        ) -> None:
            before = set(folder.glob(segments))

            def is_archived() -> bool:
                shell.run(f"raftkvctl put greeting {value}")
                return set(folder.glob(segments)) > before

            wait_for(is_archived, 60, "the write is archived")

        with open_daemon(network, folder, "raftkvd"):
            wait_serving(shell)
            page.run("export")
            with open_daemon(network, folder, page.prepare("archive s3://")):
                write_until_archived("first")
                page.run("--recovery-window")
                write_until_archived("hello")
                page.run("snapshot list")
                page.run("snapshot verify")
        page.run("snapshot restore")
        with open_daemon(network, folder, "raftkvd --name m1 --data-dir m1.new"):
            wait_serving(shell)
            assert shell.run("raftkvctl get greeting").stdout.split() == ["greeting", "hello"]
            with open_daemon(network, folder, page.prepare("archive changes/")):
                write_until_archived("plain", "changes/*.changes")
                page.run("--verify")
        page.end()


@pytest.mark.parametrize("is_newest", [False, True])
def test_move_in_from_etcd(folder, *, is_newest):
    etcd = find_program("etcd", is_newest)
    authority = Authority(folder, "ca")
    server, server_key = authority.issue("old", host="10.0.0.1")
    for name, files in (
        ("server", authority.issue("server", host="10.0.0.2")),
        ("client", authority.issue("client")),
    ):
        for path, suffix in zip(files, ("crt", "key"), strict=True):
            path.rename(folder / f"{name}.{suffix}")
    (folder / "etcdctl").symlink_to(find_program("etcdctl"))
    with open_network() as network:
        path = f"{folder}:{os.environ['PATH']}"
        shell = Shell(folder, {"PATH": path}, network)
        page = Page("docs/how-to/move-in-from-etcd.md", shell)
        page.replace("/var/lib/raftkv", str(folder / "n1.data"))
        old = (
            f"{etcd} --data-dir {folder}/old --listen-client-urls https://10.0.0.1:2379 "
            f"--advertise-client-urls https://10.0.0.1:2379 --cert-file {server} "
            f"--key-file {server_key} --client-cert-auth --trusted-ca-file {authority.path}"
        )
        theirs = (
            "raftkvctl --endpoints https://10.0.0.1:2379 "
            "--cacert ca.crt --cert client.crt --key client.key"
        )
        with open_daemon(network, folder, old):
            wait_for(lambda: shell.run(f"{theirs} put k old").returncode == 0, 60, "etcd")
            for words in (  # users without passwords: only a certificate tells who one is
                "user add root --no-password",
                "user grant-role root root",
                "user add client --no-password",
                "user grant-role client root",
                "auth enable",
            ):
                assert shell.run(f"{theirs} {words}").returncode == 0, words
            with open_daemon(network, folder, page.prepare("raftkvd --name n1")):
                page.run("export")
                status = page.prepare("standby status")
                copied = "behind the primary: 0 revisions"
                wait_for(lambda: copied in shell.run(status).stdout, 60, "the copy is complete")
                hashed = shell.run(f"{theirs} endpoint hashkv").stdout.split()
                assert page.run("hashkv").split()[1] == hashed[1]
                assert "would work now" in page.run("--dry-run")
                assert "up to revision" in page.run("standby promote")
                assert "corrupt cluster" in shell.run(f"{theirs} put k late").stdout
                assert "corrupt cluster" in shell.run(f"{theirs} del k").stdout
                assert shell.run("raftkvctl put k new").stdout == "OK\n"
                page.run("snapshot save")
        page.run("snapshot restore")
        page.end()
