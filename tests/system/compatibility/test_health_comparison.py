"""The health comparison finds damage that a daemon has not reported yet, in each version."""

from __future__ import annotations

from contextlib import closing

import pytest

from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE_HEALTH_INFO
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._node_health import info
from ansible_collections.blixard.core.tests.unit.values import options
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import wait_until
from tests.system.compatibility.version import V0_13, V0_17, V0_18, Release

pytestmark = [pytest.mark.long, pytest.mark.slow]


@pytest.mark.parametrize(
    "release", [V0_13, V0_17, V0_18, None], ids=["0.13.0", "0.17.0", "0.18.0", "current"]
)
def test_a_pool_that_was_lost_just_now_is_a_regression(release: Release | None) -> None:
    params = options(NODE_HEALTH_INFO, name="n1", wait_timeout=30)
    with scratch_directory() as root:
        program = extract_version(release.commit, root / "old") if release else ROOT
        with closing(DaemonProcess(root, program=program)) as daemon:
            daemon.start()
            with closing(Client([daemon.endpoint], timeout=60)) as client:
                (root / "fast").mkdir()
                spec = {"name": "fast", "path": str(root / "fast"), "plain_directory": True}
                client.call("PoolService/SetPool", {"spec": spec})
                baseline = wait_until(
                    lambda: info(client, params)["health"],
                    holds=lambda health: not health["components"]["pool/fast"],
                )
                (root / "fast").rename(root / "lost")
                found = info(client, params | {"baseline": baseline})["regressions"]
    assert [regression["id"] for regression in found] == ["pool/fast"]
