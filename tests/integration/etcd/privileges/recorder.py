"""Runs as root on a machine, and records each process, listening socket and file that the charm creates.

Whenever the engine or one of its tools starts, the hook is frozen until everything has been looked at. So
nothing that holds the data is too short-lived to be seen. Usage: ``recorder.py FOLDER STRANGER``.
In the folder, `secrets` has patterns to search for, and `seen` gets a JSON list for each finding. The test
creates `finish` to ask for a search of the whole machine, and `kill` to have a temporary member's hook killed.
"""

import grp
import json
import os
import pwd
import re
import signal
import socket
import ssl
import stat
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

FOLDER, STRANGER = Path(sys.argv[1]), sys.argv[2]
BUSY = ("/etc/etcd", "/var/lib/etcd-charm", "/var/lib/juju/storage", "/var/log/etcd", "/home")
BUSY += ("/tmp", "/var/tmp", "/dev/shm", "/run/etcd-charm", "/run/systemd/system")
"""Where files come and go. All other places are looked at in the end."""
EVERYWHERE = ("/etc", "/opt", "/usr/local", "/var", "/run", "/srv", "/mnt", "/root", *BUSY)
OWN_SERVICE = re.compile(r"/((?:etcd|raftkv)[^/]*)\.service$", re.MULTILINE)
HAS_NOT_EXECUTED = 0x40
"""The kernel's PF_FORKNOEXEC: such a process still looks like its parent."""
LISTEN, ACCEPTS = "0A", "00010000"
BEGAN_NS = time.time_ns()
SEEN = set()
ELDERS = {folder.name for folder in Path("/proc").glob("[0-9]*")} - {"1"}
"""The processes of a blank machine. systemd stays in sight, because it listens for others."""


class Process(NamedTuple):
    parent: int
    user: str
    service: str
    command: str
    may_gain: bool


def record(*finding):
    if finding not in SEEN:
        SEEN.add(finding)
        with (FOLDER / "seen").open("a") as file:
            file.write(json.dumps(finding) + "\n")


def list_processes():
    found = {}
    for folder in Path("/proc").glob("[0-9]*"):
        if folder.name in ELDERS:
            continue
        with suppress(OSError):
            fields = (folder / "stat").read_text().rpartition(")")[2].split()
            command = (folder / "cmdline").read_text(errors="replace").replace("\0", " ").strip()
            status = (folder / "status").read_text()
            service = OWN_SERVICE.search((folder / "cgroup").read_text())
            is_same = (folder / "cmdline").read_text(errors="replace").replace("\0", " ").strip()
            found[int(folder.name)] = Process(
                int(fields[1]),
                pwd.getpwuid(int(re.search(r"Uid:\s+(\d+)", status)[1])).pw_name,
                service[1] if service else "",
                "" if int(fields[6]) & HAS_NOT_EXECUTED or is_same != command else command,
                "NoNewPrivs:\t0" in status,
            )
    return found


def find_hook(pid, processes):
    while pid in processes:
        if processes[pid].command.endswith("src/charm.py") and " -S " in processes[pid].command:
            return pid
        pid = processes[pid].parent
    return 0


def list_sockets(pid):
    """Return the addresses at which a process takes connections or datagrams."""
    links = set()
    with suppress(OSError):
        for link in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(OSError):
                links.add(str(link.readlink()))
    found = []
    for kind in ("tcp", "tcp6", "udp", "udp6", "unix"):
        table = Path("/proc/net", kind)
        for row in map(str.split, table.read_text().splitlines()[1:] if table.exists() else ()):
            if kind == "unix":
                if row[3] == ACCEPTS and f"socket:[{row[6]}]" in links:
                    found.append(("unix", row[-1], 0))
            elif row[3] in (LISTEN, "07") and f"socket:[{row[9]}]" in links:
                address, _, port = row[1].partition(":")
                names = {"0100007F": "loopback", "0" * 8: "everywhere", "0" * 32: "everywhere"}
                found.append((kind[:3], names.get(address, address), int(port, 16)))
    return found


def ask_authentication(port):
    """Return what a port demands of a caller who has nothing. Raises OSError if it is closed."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # the refusal is part of the handshake
    with socket.create_connection(("127.0.0.1", port), timeout=20) as raw:
        try:
            context.wrap_socket(raw).close()
        except ssl.SSLError as error:
            if re.search("HANDSHAKE_FAILURE|BAD_CERTIFICATE|CERTIFICATE_REQUIRED", str(error)):
                return "certificate"
        except OSError:
            pass
        else:
            return "nothing"
    with socket.create_connection(("127.0.0.1", port), timeout=20) as raw:
        raw.sendall(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        if not re.match(rb"HTTP/1.1 (200|404)", raw.recv(12)):
            raise ConnectionError("it is closing")
    return "nothing"


def record_sockets(pid, process, asked):
    for kind, address, port in list_sockets(pid):
        if (pid, kind, address, port) not in asked:
            with suppress(OSError):
                demand = ask_authentication(port) if kind == "tcp" else "unknown"
                record("socket", process.command, f"{kind} {address}:{port}", demand)
                asked.add((pid, kind, address, port))


def list_new_files(roots):
    for root in roots:
        for top, folders, files in os.walk(root):
            folders[:] = [one for one in folders if Path(top, one) != FOLDER]
            for path in (Path(top), *(Path(top, name) for name in files)):
                with suppress(OSError):
                    found = path.lstat()
                    # An empty one holds nothing, and may be about to get its owner and mode.
                    is_used = bool(folders or files) if path == Path(top) else found.st_size > 0
                    if is_used and found.st_ctime_ns >= BEGAN_NS and path not in PRESENT:
                        yield path, found


def record_files(roots):
    files = []
    for path, found in list_new_files(roots):
        if not stat.S_ISLNK(found.st_mode):
            owner = f"{pwd.getpwuid(found.st_uid).pw_name}:{grp.getgrgid(found.st_gid).gr_name}"
            record("file", str(path), owner, f"{stat.S_IMODE(found.st_mode):o}")
        files += [str(path)] if stat.S_ISREG(found.st_mode) else []
    return files


def search(user, files):
    """Return the files in which a user finds a secret, also in compressed form."""
    code = """import gzip, re, sys
pattern, *names = sys.stdin.read().split("\\0")
for name in names:
    try:
        data = open(name, "rb").read()
        data = gzip.decompress(data) if name.endswith(".gz") else data
    except (OSError, EOFError):
        continue
    if re.search(pattern.encode(), data):
        print(name)"""
    files = [name for name in files if "/Crypto/SelfTest/" not in name]  # published test vectors
    text = "\0".join([(FOLDER / "secrets").read_text(), *files])
    command = [sys.executable, "-I", "-S", "-c", code]
    account = {"user": user, "group": user, "extra_groups": [], "cwd": "/"}
    done = subprocess.run(command, input=text, text=True, stdout=-1, check=True, **account)
    return done.stdout.splitlines()


def inspect(pid, process, processes, asked):
    """Look at everything while the hook stands still."""
    hooks = {find_hook(one, processes) for one in processes} - {0}
    for hook in hooks:
        with suppress(OSError):
            os.kill(hook, signal.SIGSTOP)
    is_temporary = process.command.endswith("member.yml")
    deadline_s = time.monotonic() + 30
    while is_temporary and is_alive(pid) and time.monotonic() < deadline_s:
        record_sockets(pid, process, asked)
        if sum(one[0] == pid for one in asked) >= 2:
            break
        time.sleep(0.05)
    for name in search(STRANGER, record_files(BUSY)):
        record("leak", name)
    kills = is_temporary and (FOLDER / "kill").exists()
    for hook in hooks:
        with suppress(OSError):
            os.kill(hook, signal.SIGKILL if kills else signal.SIGCONT)
    if kills:
        (FOLDER / "kill").rename(FOLDER / "killed")


def is_alive(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


def finish():
    files = record_files(EVERYWHERE)
    for name in search(STRANGER, files):
        record("leak", name)
    for name in search("root", files):
        record("holder", name)
    journal = subprocess.run(["journalctl", "--all"], stdout=-1, text=True, check=True).stdout
    if re.search((FOLDER / "secrets").read_text(), journal):
        record("leak", "the journal")
    (FOLDER / "finish").rename(FOLDER / "finished")


def main():
    inspected, asked, turn = set(), {(1, *one) for one in list_sockets(1)}, 0
    (FOLDER / "ready").touch()
    while not (FOLDER / "finish").exists():
        processes, turn = list_processes(), turn + 1
        pattern = (FOLDER / "secrets").read_text()
        for pid, process in processes.items():
            if re.search(pattern, process.command):
                record("leak", f"the command line of {process.command.split()[0]}")
            place = process.service or ("hook" if find_hook(pid, processes) else "")
            if place and process.command:
                record("process", place, process.command, process.user, process.may_gain)
            is_engine = place and re.match(
                r"/opt/.*(\.yml$| snapshot | \w+\.\w+)", process.command
            )
            if is_engine and pid not in inspected and "compileall" not in process.command:
                inspected.add(pid)
                inspect(pid, process, processes, asked)
            if turn % 10 == 0 and process.command and (place or pid == 1):
                record_sockets(pid, process, asked)
        if turn % 10 == 5:
            record_files(BUSY)
        time.sleep(0.05)
    finish()


PRESENT = {Path(top) for root in EVERYWHERE for top, _, _ in os.walk(root)}
"""The folders of a blank machine."""

if __name__ == "__main__":
    main()
