"""A release's record: what programs can observe in each situation.

``python -m tests.compatibility.record COMMIT`` writes ``records/COMMIT.json``.
"""

import json
import sys
import tempfile
from pathlib import Path

from tests.compatibility.trees import HERE, check_out, run_python

Record = dict[str, list[str]]
RECORDS = HERE / "records"


def make_record(commit: str, folder: Path) -> Record:
    tree, file = check_out(commit, folder / "tree"), folder / "record.json"
    charm = ["pytest", "-q", "-pcharm_recorder", f"--basetemp={folder}/t", "tests/unit/etcd_charm"]
    record: Record = {}
    for recorder in (["lock_recorder"], charm):
        assert run_python(tree, "-m", *recorder, RECORD=str(file)) == 0, f"{recorder} failed"
        record |= json.loads(file.read_text())
    return record


def read_record(commit: str) -> Record:
    return json.loads((RECORDS / f"{commit}.json").read_text())


def list_losses(old: Record, new: Record) -> list[str]:
    """Return what the old record has and the new one lacks.

    A status situation is named after a test. If that test is gone, its codes must appear in another.
    """
    codes = {code for name in new if name.startswith("status ") for code in new[name]}
    return [
        f"{situation}: {value}"
        for situation, values in old.items()
        for value in values
        if value not in new.get(situation, codes if situation.startswith("status ") else ())
    ]


def main(commit: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        record = make_record(commit, Path(folder))
    lines = [json.dumps({name: values})[1:-1] for name, values in sorted(record.items()) if values]
    (RECORDS / f"{commit}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
