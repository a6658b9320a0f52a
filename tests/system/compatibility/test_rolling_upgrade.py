"""A rolling upgrade keeps high availability, and leaves all nodes with the same state."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from blixard.client.blocking import Client
from blixard.model.vm import VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.state_checks import FREQUENT_CHECKS, assert_equal_states
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import is_unavailable, wait_until
from tests.system.compatibility.cluster_0_13 import check_disks, ha_disks, populated_cluster
from tests.system.compatibility.test_data import differences
from tests.system.compatibility.version import (
    V0_13,
    V0_16,
    V0_17,
    V0_18,
    Release,
    run_workload_0_13,
)
from tests.system.compatibility.work_0_13 import HA_VMS, are_protected

pytestmark = [pytest.mark.long, pytest.mark.slow]


def wait_for_two_renewals(client: Client, node: str) -> None:
    """Until then, a daemon that has just started takes the node for missing since an outage."""
    seen = set[int]()

    def count() -> int:
        seen.update(each.renewed_at_ms for each in client.ha_status().nodes if each.name == node)
        return len(seen)

    wait_until(count, "the renewals", holds=lambda found: found > 2)


def upgrade_and_fail_over(old_version: Path, root: Path, cluster: Cluster, old_level: int) -> None:
    def look() -> object:
        return json.loads(run_workload_0_13(old_version, "look", cluster.endpoint("n1")))

    before = look()
    # Node n3 will load a snapshot of the old version, whereas the others replay the whole log.
    snapshotting = cluster.daemons["n3"]
    assert snapshotting.stop() == 0
    snapshotting.settings["consensus.snapshot_every_entries"] = "5"
    snapshotting.start()
    with Client(cluster.endpoint("n1")) as client:
        for name in cluster.names:
            assert client.members().level == old_level
            daemon = cluster.daemons[name]
            assert daemon.stop() == 0
            daemon.program = ROOT
            daemon.prelude += FREQUENT_CHECKS
            daemon.start()
            wait_until(lambda: are_protected(client), f"HA after {name}", ignore=is_unavailable)
            client.update_vm(VmSpec(name="app", description=f"{name} is upgraded"))
            for endpoint in cluster.endpoints.values():
                with Client(endpoint) as member:
                    assert member.vm("app").spec.description == f"{name} is upgraded"
        wait_until(lambda: client.members().level > old_level, "the new feature level")
        wait_until(lambda: are_protected(client), "HA at the new feature level")
        assert list(differences(before, look())) == []
        asyncio.run(assert_equal_states(cluster.daemons.values()))
        assert "state_diverged" not in {problem.kind for problem in client.problems().problems}

        wait_for_two_renewals(client, "n2")
        cluster.daemons["n2"].kill()
        wait_until(
            lambda: client.ha_status().vms,
            "the failover",
            holds=lambda vms: all(vm.node != "n2" for vm in vms),
            ignore=is_unavailable,
        )
        for name in HA_VMS:
            client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
        check_disks(ha_disks(client, root, cluster.daemons[client.vm("ha-replicated").node]))


@pytest.mark.parametrize(
    ("release", "level"),
    [(V0_13, 18), (V0_16, 20), (V0_17, 21), (V0_18, 22)],
    ids=["0.13.0", "0.16.0", "0.17.0", "0.18.0"],
)
async def test_vms_fail_over_automatically_after_a_rolling_upgrade(
    tmp_path: Path, release: Release, level: int
) -> None:
    old_version = extract_version(release.commit, tmp_path / "earlier")
    with scratch_directory() as root:
        async with populated_cluster(old_version, root, {}) as cluster:
            await asyncio.to_thread(upgrade_and_fail_over, old_version, root, cluster, level)
