"""Root's shell on a machine. Unlike `juju exec`, it does not wait for a hook."""

import re
import shlex

SCORES = {"raftkvd": 3.5, "etcd-member": 3.5, "etcd-archive": 4.5, "etcd-watch": 4.5}
"""The highest exposure that `systemd-analyze security` may find."""


def add_machine(juju) -> str:
    before = set(juju.status().machines)
    juju.cli("add-machine")
    (machine,) = set(juju.status().machines) - before
    juju.wait(lambda now: now.machines[machine].juju_status.current == "started", successes=1)
    return machine


def run(juju, target: str, script: str) -> str:
    return juju.ssh(target, f"sudo sh -ec {shlex.quote(script)}").strip()


def read_score(juju, target: str, service: str) -> float:
    text = run(juju, target, f"systemd-analyze security --no-pager {service}")
    score = float(re.search(r"Overall exposure level for \S+ (\S+)", text)[1])
    print(f"{service}: {score}")
    return score


def is_sandboxed(juju, target: str, service: str) -> bool:
    """Whether the process of a running service lacks CAP_SYS_ADMIN even in its bounding set."""
    status = run(juju, target, f"cat /proc/$(systemctl show -P MainPID {service})/status")
    return not int(re.search(r"CapBnd:\s+(\w+)", status)[1], 16) >> 21 & 1
