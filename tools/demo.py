"""``./run demo``: from an empty machine to a healthy cluster, with the commands that an operator types.

Everything is done through the ``juju`` command and real clients. This script runs them in order, shows
progress and times, and checks each result that it reports.
"""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import shutil
import subprocess
import sys
import tarfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BIN = ROOT / ".venv" / "bin"
MODEL = "demo"
FILES = ROOT / ".cache" / "demo-model"
"""The client's credentials, and the identity of the model that this checkout made."""
MODEL_ID = FILES / "model-uuid"
MEMBERS = 3
RESUME = "./run demo continues from here, ./run demo --down removes it."
WAIT_S = 300
PROGRESS_S = 5.0
V2_KEY, V2_VALUE = "config/database", "postgres://db"
V3_KEY, V3_VALUE = "feature/dark-mode", "on"


class DemoError(Exception):
    """A step did not do what it should; the text says what to look at."""


@contextlib.contextmanager
def progress() -> Iterator[None]:
    """Print the time that has passed, every five seconds until the block ends."""
    ended = threading.Event()
    began = time.monotonic()

    def report() -> None:
        while not ended.wait(PROGRESS_S):
            print(f"    ... {time.monotonic() - began:.0f} s", flush=True)

    thread = threading.Thread(target=report, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def run(*command: str, timeout_s: float = 30, shown: str = "") -> str:
    """Run a command and return its standard output; ``shown`` is printed first."""
    if shown:
        print(f"  $ {shown}", flush=True)
    with progress():
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=timeout_s, check=False
        )
    if done.returncode:
        raise DemoError(f"{shown or shlex.join(command)} failed:\n{done.stderr or done.stdout}")
    return done.stdout


def juju(*arguments: str) -> str:
    """Run one ``juju`` command, shown before it runs; its standard output."""
    return run(
        str(BIN / "juju"), *arguments, timeout_s=WAIT_S, shown=shlex.join(("juju", *arguments))
    )


def quiet_juju(*arguments: str) -> str:
    """Run one ``juju`` command without showing it."""
    return run(str(BIN / "juju"), *arguments, timeout_s=WAIT_S)


def expect(text: str, found: str, source: str) -> None:
    """Fail unless the output of ``source`` contains a text.

    Raises:
        DemoError: it does not.
    """
    if text not in found:
        raise DemoError(f"{source} should show {text!r}, but printed:\n{found}")


def applications() -> dict[str, dict[str, dict[str, dict[str, object]]]]:
    """Applications of the model, from ``juju status``."""
    status = json.loads(quiet_juju("status", "-m", MODEL, "--format", "json"))
    found = status.get("applications")
    return found if isinstance(found, dict) else {}


def units(application: str) -> dict[str, dict[str, object]]:
    """Units of an application."""
    return applications().get(application, {}).get("units", {})


def models() -> dict[str, str]:
    """UUIDs of the models that exist, by name."""
    listed = json.loads(quiet_juju("models", "--format", "json"))["models"]
    return {model["short-name"]: model["model-uuid"] for model in listed}


def wait_healthy(count: int) -> None:
    """Wait for so many healthy members; show each change of a unit's status."""
    shown: dict[str, str] = {}
    deadline = time.monotonic() + WAIT_S
    with progress():
        while time.monotonic() < deadline:
            healthy = 0
            for name, unit in sorted(units("etcd").items()):
                workload = unit.get("workload-status", {})
                assert isinstance(workload, dict)
                text = f"{workload.get('current')}: {workload.get('message', '')}"
                if shown.get(name) != text:
                    shown[name] = text
                    print(f"    {name:8} {text}", flush=True)
                wanted = f"cluster is healthy with {count} member"
                if workload.get("current") == "active" and wanted in str(workload.get("message")):
                    healthy += 1
            if healthy == count:
                return
            time.sleep(1)
    raise DemoError(
        f"no {count} healthy members within {WAIT_S} s; see: {BIN}/juju debug-log -m {MODEL}"
    )


def step(text: str, action: Callable[[], None], started: float) -> None:
    """One step with its heading and time."""
    print(f"\n==> {text}", flush=True)
    before = time.monotonic()
    action()
    now = time.monotonic()
    print(f"    ({now - before:.1f} s, {now - started:.1f} s in all)", flush=True)


def deploy() -> None:
    """A certificate authority and one member; continues where an earlier run stopped."""
    if MODEL in models():
        juju("switch", MODEL)
    else:
        juju("add-model", MODEL)
        shutil.rmtree(FILES, ignore_errors=True)
        FILES.mkdir(mode=0o700, parents=True)
        MODEL_ID.write_text(models()[MODEL])
    found = applications()
    for name in ("easyrsa", "etcd"):
        if name not in found:
            juju("deploy", name)
    if "certificates" not in found.get("etcd", {}).get("relations", {}):
        juju("add-relation", "etcd", "easyrsa")
    wait_healthy(max(1, len(units("etcd"))))


def scale() -> None:
    """Two more members."""
    missing = MEMBERS - len(units("etcd"))
    if missing > 0:
        juju("add-unit", "-n", str(missing), "etcd")
    wait_healthy(max(MEMBERS, len(units("etcd"))))


def fetch_credentials() -> None:
    """Make a client certificate on the leader and unpack it here, readable by its owner only."""
    juju("run", "etcd/leader", "generate-client-certificates")
    leader = next(name for name, unit in units("etcd").items() if unit.get("leader"))
    FILES.mkdir(mode=0o700, parents=True, exist_ok=True)
    archive = FILES / "etcd_credentials.tar.gz"
    juju("scp", f"{leader}:etcd_client_credentials.tar.gz", str(archive))
    with tarfile.open(archive) as bundle:
        for member in bundle.getmembers():
            if member.isfile() and "/" not in member.name.removeprefix("./"):
                source = bundle.extractfile(member)
                assert source is not None
                path = FILES / Path(member.name).name
                path.touch(mode=0o600)
                path.write_bytes(source.read())
    archive.unlink()


def client_environment() -> dict[str, str]:
    """Variables with which ``raftkvctl`` and ``etcdctl`` reach the cluster."""
    addresses = [str(unit["public-address"]) for _, unit in sorted(units("etcd").items())]
    return {
        "ETCDCTL_API": "3",
        "ETCDCTL_ENDPOINTS": ",".join(f"https://{address}:2379" for address in addresses),
        "ETCDCTL_CACERT": str(FILES / "ca.crt"),
        "ETCDCTL_CERT": str(FILES / "client.crt"),
        "ETCDCTL_KEY": str(FILES / "client.key"),
    }


def use() -> None:
    """Write and read through both APIs, with a client certificate that the charm makes."""
    fetch_credentials()
    variables = client_environment()
    os.environ.update(variables)
    url = f"{variables['ETCDCTL_ENDPOINTS'].partition(',')[0]}/v2/keys/{V2_KEY}"
    curl = ["curl", "-sS", "--cacert", variables["ETCDCTL_CACERT"]]
    curl += ["--cert", variables["ETCDCTL_CERT"], "--key", variables["ETCDCTL_KEY"]]
    typed = "curl -sS --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY"
    written = ("-X", "PUT", url, "-d", f"value={V2_VALUE}")
    print(run(*curl, *written, shown=f"{typed} {shlex.join(written)}").strip())
    answer = run(*curl, url, shown=f"{typed} {url}")
    print(answer.strip())
    expect(json.dumps(V2_VALUE), answer, "the v2 API")
    control = str(BIN / "raftkvctl")
    print(
        run(control, "put", V3_KEY, V3_VALUE, shown=f"raftkvctl put {V3_KEY} {V3_VALUE}").strip()
    )
    answer = run(control, "get", V3_KEY, shown=f"raftkvctl get {V3_KEY}")
    print(answer.strip())
    expect(f"{V3_KEY}\n{V3_VALUE}\n", answer, "the v3 API")
    table = run(
        control, "endpoint", "status", "-w", "table", shown="raftkvctl endpoint status -w table"
    )
    print(table)
    for endpoint in variables["ETCDCTL_ENDPOINTS"].split(","):
        expect(endpoint, table, "the members' status")


def health() -> None:
    """The health action."""
    answer = juju("run", "etcd/leader", "health")
    print(answer)
    expect(f"cluster is healthy with {len(units('etcd'))} members", answer, "the action health")


def report() -> None:
    """How it looks, and what to type next."""
    print(juju("status", "--relations"))
    exports = "\n".join(
        f"  export {name}={shlex.quote(value)}" for name, value in client_environment().items()
    )
    print(
        f"""The model stays up. To go on, open a root shell (sudo -s) in this directory and paste:

  export PATH={shlex.quote(str(BIN))}:$PATH
{exports}

These credentials can only read and write keys. Then, for instance:

  raftkvctl get {V3_KEY}             read a key
  juju status --watch 2s                      see the model change
  juju add-unit -n 2 etcd                     five members
  juju remove-unit etcd/1 --no-prompt         and down again
  juju run etcd/0 snapshot                    back it up
  juju ssh etcd/0                             look inside
  ./run demo --down                           remove everything"""
    )


def take_down(*, only_own: bool) -> None:
    """Remove the model with its machines, and the credentials.

    With ``only_own``, a demo that another checkout made is left alone.
    """
    running = models().get(MODEL)
    own = MODEL_ID.read_text() if MODEL_ID.exists() else None
    if running is not None and only_own and running != own:
        print(f"the model {MODEL} belongs to another checkout and stays")
    elif running is not None:
        juju("destroy-model", MODEL, "--no-prompt", "--destroy-storage", "--force")
        print("removed")
    else:
        print("no demo is running")
    shutil.rmtree(FILES, ignore_errors=True)


def main() -> int:
    """Run the demo; the exit code."""
    os.environ.pop("JUJU_MODEL", None)  # the commands shown work in the model that was made last
    started = time.monotonic()
    try:
        if "--down" in sys.argv[1:]:
            take_down(only_own="--only-own" in sys.argv[1:])
            return 0
        step("Deploy easyrsa and etcd, and relate them", deploy, started)
        step("Add two units", scale, started)
        step("Write and read through v2 (curl) and v3 (gRPC), over TLS", use, started)
        step("Ask for health", health, started)
        step("Done", report, started)
    except (DemoError, subprocess.TimeoutExpired) as error:
        print(f"\ndemo failed: {error}\n{RESUME}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print(f"\ninterrupted. {RESUME}", file=sys.stderr)
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
