"""Noticing members that are up, and answer requests with internal errors."""

from etcd_charm.cluster.facts import ClusterView
from etcd_charm.workload import cluster_view, probes
from etcd_charm.workload.machine.state import MetricState, StatePart
from kvclient import ClientTLS


def check_own(part: StatePart[MetricState], url: str, tls: ClientTLS) -> None:
    """Probe this unit's member if it has counted internal errors, and remember what fails.

    A client's malformed request counts too, so the count alone proves nothing. Probing in every hook would
    fill the engine's log and the audit log.
    """
    last = part.load()
    count = probes.count_internal_errors(url, tls) if url else None
    if count is None or (count == last.internal_errors and not last.internal_error):
        return
    part.note(internal_errors=count, internal_error=_probe(url, tls))


def check_all(view: ClusterView, tls: ClientTLS) -> dict[str, str]:
    """Probe all voters that take part; return what fails, by their names."""
    names = {voter.client_urls[0]: voter.name for voter in view.voters if voter.takes_part}
    found = cluster_view.ask_all(
        list(names) if view.has_quorum else [], lambda url: _probe(url, tls)
    )
    return {names[url]: error for url, error in found.items() if error}


def _probe(url: str, tls: ClientTLS) -> str:
    fault = probes.check_member(url, tls, takes_writes=True)
    return str(fault) if fault is not None and fault.is_internal else ""
