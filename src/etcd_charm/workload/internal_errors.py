"""Noticing members that are up, and answer requests with internal errors."""

from etcd_charm.cluster.facts import ClusterView
from etcd_charm.workload import cluster_view, probes
from etcd_charm.workload.machine.state import StateStore
from kvclient import ClientTLS


def check_own(file: StateStore, tls: ClientTLS) -> None:
    """Probe this unit's member if it has counted internal errors, and remember what fails.

    A client's malformed request counts too, so the count alone proves nothing. Probing in every hook would
    fill the engine's log and the audit log.
    """
    memory = file.load()
    count = probes.count_internal_errors(memory.serving_url, tls) if memory.serving_url else None
    if count is None or (count == memory.internal_errors and not memory.internal_error):
        return
    file.note(internal_errors=count, internal_error=_probe(memory.serving_url, tls))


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
