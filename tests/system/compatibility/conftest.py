"""Fixtures that several compatibility tests use."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters.etcd import Etcd, etcd


@pytest.fixture
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Etcd | None]:
    """A running etcd if the test's indirect parameter is ``etcd``, and None for the Raft engine."""
    if getattr(request, "param", "raft") == "raft":
        yield None
    else:
        with etcd(tmp_path) as running:
            yield running
