"""Every test of this folder runs once with each engine."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.consensus.contract.clusters import Cluster, OnEtcd, Raft


def _single_raft(request: pytest.FixtureRequest, directory: Path) -> Cluster:
    return Raft(directory, ("a",))


def _raft(request: pytest.FixtureRequest, directory: Path) -> Cluster:
    return Raft(directory)


def _etcd(request: pytest.FixtureRequest, directory: Path) -> Cluster:
    server = request.getfixturevalue("shared_etcd")
    return OnEtcd(directory, server.endpoints, f"/test/{uuid.uuid4()}")


FACTORIES: dict[str, Callable[[pytest.FixtureRequest, Path], Cluster]] = {
    "raft alone": _single_raft,
    "raft": _raft,
    "etcd": _etcd,
}


@pytest.fixture(params=FACTORIES)
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Cluster:
    return FACTORIES[request.param](request, tmp_path)
