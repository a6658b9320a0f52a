"""A rolling upgrade from the last release keeps guests, high availability and stored results."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from blixard.client.blocking import Client
from blixard.client.caller import draw_request_id
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import FEATURE_LEVEL, OLDEST_SERVED_LEVEL
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.state_checks import FREQUENT_CHECKS, assert_equal_states
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory
from tests.support.waiting import is_unavailable, wait_until
from tests.system.compatibility.cluster_0_13 import (
    ANY_PORTS,
    check_disks,
    guest_boots,
    ha_disks,
    populated_cluster,
)
from tests.system.compatibility.test_data import differences
from tests.system.compatibility.version import LAST_RELEASE, extract_daemon, run_workload_0_13
from tests.system.compatibility.work_0_13 import HA_VMS, are_protected

pytestmark = pytest.mark.slow


class Creation:
    """Creates a VM and a volume. Only a stored result lets these requests succeed a second time."""

    def __init__(self, endpoint: str, name: str) -> None:
        spec = VmSpec(name=name, image="base:1", memory_mib=64, user_data="#cloud-config\n")
        self._calls = [
            (BY_KEY["VmService/CreateVm"], r.CreateVmRequest(spec, Power.STOPPED)),
            (BY_KEY["VolumeService/CreateVolume"], r.CreateVolumeRequest(name, 1)),
        ]
        self._request_ids = [draw_request_id() for _ in self._calls]
        self._uuids = self._send(endpoint)

    def retry(self, endpoint: str) -> None:
        """Assert that the requests get their stored results, and that new requests would fail."""
        assert self._send(endpoint) == self._uuids
        with Client(endpoint) as client:
            for method, request in self._calls:
                with pytest.raises(BlixardError) as refusal:
                    client.call(method, request)
                assert refusal.value.code is Code.ALREADY_EXISTS

    def _send(self, endpoint: str) -> tuple[str, str]:
        with Client(endpoint) as client:
            vm, volume = (
                client.call(method, request, request_id=request_id)
                for (method, request), request_id in zip(
                    self._calls, self._request_ids, strict=True
                )
            )
        assert isinstance(vm, r.VmReply) and isinstance(volume, r.VolumeReply)
        assert vm.vm and volume.volume
        return vm.vm.uuid, volume.volume.uuid


def upgrade(daemon: DaemonProcess) -> None:
    assert daemon.stop() == 0
    daemon.program = ROOT
    daemon.start()


def make_leader(cluster: Cluster, name: str) -> str:
    """Return the endpoint of the new leader."""
    with Client(cluster.endpoint(name)) as client:
        wait_until(
            lambda: client.members().leader == name or client.transfer_leadership(name).leads,
            f"{name} leads",
            ignore=is_unavailable,
        )
    return cluster.endpoint(name)


def retry_across_versions(cluster: Cluster, image: Path) -> None:
    with Client(cluster.endpoint("n1")) as client:
        client.upload_image(image, "base", "1")
        by_old_leader = Creation(make_leader(cluster, "n2"), "by-old")
        upgrade(cluster.daemons["n1"])
        by_old_leader.retry(cluster.endpoint("n1"))  # forwarded to a leader of the old version
        by_old_leader.retry(make_leader(cluster, "n1"))

        by_new_leader = Creation(cluster.endpoint("n1"), "by-new")
        by_new_leader.retry(cluster.endpoint("n2"))  # forwarded to a leader of the new version
        by_new_leader.retry(make_leader(cluster, "n2"))
        assert client.members().level == OLDEST_SERVED_LEVEL

        upgrade(cluster.daemons["n2"])
        wait_until(lambda: client.members().level == FEATURE_LEVEL, ignore=is_unavailable)
        for creation in (by_old_leader, by_new_leader, Creation(cluster.endpoint("n1"), "later")):
            creation.retry(cluster.endpoint("n2"))


async def test_retry_gets_its_stored_result_from_a_leader_of_either_version(tmp_path: Path) -> None:
    old_version = extract_daemon(LAST_RELEASE, tmp_path / "earlier")
    (tmp_path / "base.raw").write_bytes(b"boot" * 2**14)
    with scratch_directory() as root:
        async with Cluster(root, size=2, program=old_version, settings=ANY_PORTS) as cluster:
            await asyncio.to_thread(retry_across_versions, cluster, tmp_path / "base.raw")


def wait_for_two_renewals(client: Client, node: str) -> None:
    """Until then, a daemon that has just started takes the node for missing since an outage."""
    seen = set[int]()

    def count() -> int:
        seen.update(each.renewed_at_ms for each in client.ha_status().nodes if each.name == node)
        return len(seen)

    wait_until(count, "the renewals", holds=lambda found: found > 2)


def upgrade_and_fail_over(old_version: Path, root: Path, cluster: Cluster) -> None:
    def look() -> object:
        return json.loads(run_workload_0_13(old_version, "look", cluster.endpoint("n1")))

    before, boots = look(), guest_boots(cluster.daemons.values())
    assert {name for _, name in boots} >= {"web", "app", *HA_VMS}
    # Node n3 will load a snapshot of the old version, whereas the others replay the whole log.
    snapshotting = cluster.daemons["n3"]
    assert snapshotting.stop() == 0
    snapshotting.settings["consensus.snapshot_every_entries"] = "5"
    snapshotting.start()
    with Client(cluster.endpoint("n1")) as client:
        for name in cluster.names:
            assert client.members().level == OLDEST_SERVED_LEVEL
            cluster.daemons[name].prelude += FREQUENT_CHECKS
            upgrade(cluster.daemons[name])
            wait_until(lambda: are_protected(client), f"HA after {name}", ignore=is_unavailable)
            client.update_vm(VmSpec(name="app", description=f"{name} is upgraded"))
            for endpoint in cluster.endpoints.values():
                with Client(endpoint) as member:
                    assert member.vm("app").spec.description == f"{name} is upgraded"
        wait_until(lambda: client.members().level == FEATURE_LEVEL, "the new feature level")
        wait_until(lambda: are_protected(client), "HA at the new feature level")
        assert list(differences(before, look())) == []
        assert guest_boots(cluster.daemons.values()) == boots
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


@pytest.mark.long
async def test_guests_keep_running_and_fail_over_after_a_rolling_upgrade(tmp_path: Path) -> None:
    old_version = extract_daemon(LAST_RELEASE, tmp_path / "earlier")
    with scratch_directory() as root:
        async with populated_cluster(old_version, root, {}) as cluster:
            await asyncio.to_thread(upgrade_and_fail_over, old_version, root, cluster)
