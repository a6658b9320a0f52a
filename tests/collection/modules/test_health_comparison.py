"""The health comparison finds damage that a daemon has not reported yet."""

from __future__ import annotations

from contextlib import closing

import pytest

from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE_HEALTH_INFO
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._node_health import info
from ansible_collections.blixard.core.tests.unit.values import options
from tests.conftest import Daemons
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.slow]


def test_a_pool_that_was_lost_just_now_is_a_regression(daemons: Daemons) -> None:
    daemon = daemons()
    daemon.start()
    params = options(NODE_HEALTH_INFO, name="n1", wait_timeout=30)
    pool = daemon.root / "fast"
    pool.mkdir()
    with closing(Client([daemon.endpoint], timeout=60)) as client:
        spec = {"name": "fast", "path": str(pool), "plain_directory": True}
        client.call("PoolService/SetPool", {"spec": spec})
        baseline = wait_until(
            lambda: info(client, params)["health"],
            holds=lambda health: not health["components"]["pool/fast"],
        )
        pool.rename(daemon.root / "lost")
        found = info(client, params | {"baseline": baseline})["regressions"]
    assert [regression["id"] for regression in found] == ["pool/fast"]
