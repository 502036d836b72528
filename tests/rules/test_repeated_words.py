"""The charm cannot import the engine, so it repeats some of its words. They have to stay the same."""

import ast
from pathlib import Path

from etcd_charm.workload.cluster_view import OWN_WORDS
from kvbackup import snapshot_files
from raftkv.replication.former_data import PREFIX

SOURCE = Path(__file__).resolve().parents[2] / "src"


def list_strings(path):
    """Without docstrings."""
    nodes = list(ast.walk(ast.parse(path.read_text())))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = (one for one in nodes if isinstance(one, ast.Constant) and one not in docstrings)
    return [one.value for one in constants if isinstance(one.value, str)]


def test_the_engine_says_all_that_the_charm_rewords():
    packages = ("raftkv", "raftkvctl", "kvbackup", "kvclient")
    paths = [path for name in packages for path in (SOURCE / name).rglob("*.py")]
    said = "\n".join(text for path in paths for text in list_strings(path))
    assert [theirs for theirs, _ in OWN_WORDS if theirs not in said] == []


def test_the_charm_knows_what_the_engine_calls_former_data():
    assert PREFIX in list_strings(Path(snapshot_files.__file__))
