"""pytest fixtures. Each test gets a new, empty cluster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftkv.testing.cluster import Cluster


@pytest.fixture
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """An etcd-compatible cluster of one member."""
    with Cluster(directory=tmp_path_factory.mktemp("etcd")) as cluster:
        yield cluster


@pytest.fixture
def etcd_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """An etcd-compatible cluster of three members."""
    with Cluster(3, directory=tmp_path_factory.mktemp("etcd")) as cluster:
        yield cluster
