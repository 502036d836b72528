"""Recognising a gRPC proxy in front of the primary, as archivers do."""

from kvclient.archive.proxies import STALL_S, Stall, has_namespace, is_proxy

__all__ = ["STALL_S", "Stall", "has_namespace", "is_proxy"]
