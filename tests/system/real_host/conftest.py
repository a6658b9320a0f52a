"""One real host for all tests of this directory."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters.real_host import RealHost


@pytest.fixture(scope="session")
def host() -> Iterator[RealHost]:
    """A fresh host. With REAL_HOST=running, the host that is up already, which then stays up."""
    host = RealHost()
    if os.environ.get("REAL_HOST") == "running":
        yield host
        return
    try:
        host("up", str(Path(__file__).with_name("blixard.toml")))
        yield host
        print(host.run("journalctl --quiet --no-pager --lines 200 --unit blixardd"))
    finally:
        host("down")
