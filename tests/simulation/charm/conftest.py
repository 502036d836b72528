"""Fixtures that the simulations share with the unit tests."""

from tests.unit.etcd_charm.conftest import rsa_pool

__all__ = ["rsa_pool"]
