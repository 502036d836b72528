"""Histories with known faults, for ``raftkvctl diagnose``."""
