"""The source stays fit for mypyc. The gate runs the result."""

import dataclasses
import runpy

import pytest

from tests.kit.servers import ROOT

TOOL = runpy.run_path(str(ROOT / "tools/pack_rewrite.py"))
DATA_CLASS = """
from dataclasses import field
from etcdwire.data_classes import frozen

@frozen
class Entry:
    term: int
    data: bytes = b""
    notes: list[str] = field(default_factory=list, compare=False)

    def __post_init__(self):
        self.notes.append("checked")
"""


def test_compiled_modules_can_be_rewritten():
    for file in TOOL["list_modules"](ROOT / "src"):
        assert "@frozen" not in TOOL["rewrite"](file.read_text())


@pytest.mark.parametrize("change", [str, TOOL["rewrite"]])
def test_rewritten_data_class_behaves_like_the_original(change, tmp_path):
    (tmp_path / "entry.py").write_text(change(DATA_CLASS))
    entry = runpy.run_path(str(tmp_path / "entry.py"))["Entry"]
    assert repr(entry(1)) == "Entry(term=1, data=b'', notes=['checked'])"
    assert entry(1).notes is not entry(1).notes
    assert {entry(1), entry(1, notes=["other"])} == {entry(1)}
    assert entry(1) != entry(2)
    assert dataclasses.replace(entry(1, b"x"), term=2) == entry(2, b"x")


def test_nested_function_is_refused():
    with pytest.raises(ValueError, match=r"serve\.respond would leak memory"):
        TOOL["rewrite"]("def serve():\n    def respond(): pass\n    return respond")


def test_two_except_clauses_may_not_share_a_name():
    source = "def f():\n try: pass\n except KeyError as error: pass\n except OSError as {}: pass"
    assert "as other" in TOOL["rewrite"](source.format("other"))
    with pytest.raises(ValueError, match="f catches two types as error"):
        TOOL["rewrite"](source.format("error"))
