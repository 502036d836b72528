"""The metrics, from the pages that the engine, the charm and the archiver render."""

import re
from typing import Any

from reference_markdown import render_table

from etcd_charm.workload.machine import charm_metrics
from raftkv.api.measures import metrics
from raftkv.api.measures.counters import Histogram, PeerMetrics
from raftkv.api.services import new_method_counters
from raftkvctl.past import archiving


class _Zero(int):
    """Stands in for any part of a member: every attribute and every call is zero or empty."""

    def __getattr__(self, name: str) -> "_Zero":
        return self

    def __call__(self, *_: object, **__: object) -> "_Zero":
        return self

    def __iter__(self) -> Any:
        return iter(())


def render() -> dict[str, str]:
    """Return the sections of the page."""
    pages = {
        "engine": metrics.render(_make_member()).decode(),
        "charm": charm_metrics.render_page(dict.fromkeys(charm_metrics.TEXTS, 0)),
        "archiver": archiving._format_metrics(0, 0, 0),  # noqa: SLF001 - it has no other caller
    }
    return {section: _render_page(page) for section, page in pages.items()}


def _make_member() -> Any:
    """Return a member with one peer, so that every labelled metric appears."""
    histogram = Histogram()
    histogram.observe(0.0)
    member: Any = _Zero()
    member.membership, member.metrics = _Zero(), _Zero()
    member.membership.members = {0: None, 1: None}
    member.metrics.peers = {1: PeerMetrics()}
    member.metrics.peers[1].probes.observe(0.0)
    member.metrics.methods = new_method_counters(are_timed=True)
    member.metrics.log_sync = member.metrics.backend_commit = histogram
    return member


def _render_page(page: str) -> str:
    rows = []
    for name, text, kind in re.findall(
        r"^# HELP (\S+) (.*)\n# TYPE \S+ (\S+)", page, re.MULTILINE
    ):
        sample = re.search(rf"^{name}(?:_count)?\{{(.*)\}} ", page, re.MULTILINE)
        labels = re.findall(r'(\w+)="', sample[1]) if sample else []
        rows.append((f"`{name}`", kind, ", ".join(f"`{label}`" for label in labels), text))
    return render_table(("Metric", "Type", "Labels", "Description"), sorted(rows))
