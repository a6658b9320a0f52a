"""A shared etcd server. Each test uses its own key prefix."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.clusters.etcd import Etcd, etcd


@pytest.fixture(scope="session")
def shared_etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Etcd]:
    with etcd(tmp_path_factory.mktemp("etcd")) as server:
        yield server
