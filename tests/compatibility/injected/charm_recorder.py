"""A pytest plugin that records what the charm shows in each of a release's unit tests.

It writes status codes, action result keys and the keys of relation data to the file named by ``RECORD``.
"""

import json
import os
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path

import ops
import pytest

from etcd_charm.cluster.conditions import Code, Report

try:
    from etcd_charm.cluster.code_aliases import ALIASES
except ImportError:  # before 0.4.0
    ALIASES = {}

_record: dict[str, set[str]] = defaultdict(set)


def _list_keys(value: object, prefix: str = "") -> Iterator[str]:
    if isinstance(value, Mapping):
        for key, inner in value.items():
            yield f"{prefix}{key}"
            yield from _list_keys(inner, f"{prefix}{key}.")


@pytest.fixture(autouse=True)
def _observe_charm(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    codes = _record[f"status in {request.node.originalname}"]

    def observe(owner, name, observer):
        original = getattr(owner, name)

        def observed(*arguments, **keywords):
            result = original(*arguments, **keywords)
            observer(*arguments)
            return result

        monkeypatch.setattr(owner, name, observed)

    def add_code(code, *_):
        codes.update((str(code), ALIASES.get(code, str(code))))

    def add_report(report, *_):
        for condition in report.conditions:
            add_code(condition.code)

    def add_results(event, results):
        action = event.handle.kind.removesuffix("_action").replace("_", "-")
        _record[f"action {action}"].update(_list_keys(results))

    def add_relation_data(bag, data):
        if bag.relation.name != "cluster":  # only the charm reads its peer relation
            scope = "application" if bag._is_app else "unit"
            _record[f"relation {bag.relation.name}, {scope}"].update(filter(data.get, data))

    observe(Code, "report", add_code)
    observe(Report, "__init__", add_report)
    observe(ops.ActionEvent, "set_results", add_results)
    observe(ops.RelationDataContent, "_commit", add_relation_data)


def pytest_sessionfinish() -> None:
    Path(os.environ["RECORD"]).write_text(json.dumps(_record, default=sorted))
