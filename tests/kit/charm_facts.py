"""What the charm knows of a unit that has just been made, with what a test changes."""

from typing import Any

from etcd_charm.cluster.facts import Facts, UnitName
from etcd_charm.cluster.settings import Settings


def make_facts(**changes: Any) -> Facts:
    fields: dict[str, Any] = {
        "unit": UnitName("etcd/0"),
        "settings": Settings(),
        "problems": (),
        "is_leader": False,
        "zone": "",
        "has_peer_relation": True,
        "claim": None,
        "cluster_id": "",
        "leader_shown": "",
        "restore": None,
        "restore_failure": "",
        "restore_shown": "",
        "recorded_revision": 0,
        "rebuild": None,
        "rebuilt": None,
        "rotation": None,
        "rotated": None,
        "rotation_shown": "",
        "snapshot": None,
        "access": "",
        "client_trust": frozenset(),
        "trust_awaited": (),
        "authority_problem": "",
        "snapshot_key_problem": "",
        "round_trip_ms": 0,
        "refresh": None,
        "turn": None,
        "turn_done": 0,
        "peers": (),
        "leavers": (),
    }
    return Facts(**{**fields, **changes})
