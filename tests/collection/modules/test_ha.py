"""blixard_bmc, blixard_ha, blixard_ha_info and the HA options of blixard_vm, on three daemons."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import asdict, replace

from blixard.config.settings import Settings
from tests.collection import test_rolling_migration_live as live
from tests.collection.modules.conftest import SMALL, result_of
from tests.collection.test_rolling_migration_live import Cluster, cluster, settings
from tests.support.clusters.redfish import PASSWORD, HostPower, RedfishEmulator, system_uuid

__all__ = ["cluster"]
pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def hosts_without_watchdogs(monkeypatch: pytest.MonkeyPatch) -> None:
    def with_hardware_id(root: Path, name: str, **options: object) -> Settings:
        created = settings(root, name, **options)
        node = replace(created.node, hardware_id=system_uuid(name))
        return replace(created, node=node, ha=replace(created.ha, watchdog=""))

    monkeypatch.setattr(live, "settings", with_hardware_id)


async def test_vm_gets_high_availability_once_its_bmc_is_verified(
    cluster: Cluster, tmp_path: Path
) -> None:
    task = partial(result_of, endpoint=cluster.endpoints["node2"])
    always_on = HostPower(is_on=lambda: True, power_off=lambda: None)

    def play(bmcs: RedfishEmulator) -> None:
        (tmp_path / "tiny.raw").write_bytes(bytes(2**20))
        task("image", name="tiny", path=str(tmp_path / "tiny.raw"))
        task("vm", name="a", node="node1", protect={"every": "30s"}, **SMALL)
        vm = partial(task, "vm", name="a", ha="restart", max_loss="5m", on_crash="restart")
        assert vm(fails=True)["error"]["reason"] == "ha_needs_fencing"

        options = asdict(bmcs.settings("node1", power_off=True)) | {"agent": "redfish"}
        bmc = partial(task, "bmc", name="node1", password=PASSWORD, **options)
        planned = bmc(check=True)
        assert (planned["changed"], planned["diff"]["before"]) == (True, "")
        wrong = bmc(fails=True, system_uri=bmcs.settings("node2").system_uri)
        assert (wrong["changed"], wrong["bmc"]["state"]) == (True, "mismatch")
        assert vm(fails=True)["error"]["reason"] == "ha_needs_fencing"
        verified = bmc()["bmc"]
        assert (verified["state"], verified["checked_by"]) == ("verified", "node2")
        assert not bmc()["changed"] and not bmc(password=None)["changed"]
        rotated = bmc(check=True, password="new-secret")
        assert 'password: "(new)"' in rotated["diff"]["after"] and "new-secret" not in str(rotated)

        assert "ha: restart" in vm(check=True)["diff"]["after"]
        spec = vm()["vm"]["spec"]
        assert (spec["ha"], spec["max_loss_seconds"], spec["on_crash"]) == (
            "restart",
            300,
            "restart",
        )
        assert not vm()["changed"]
        assert task("vm_info", name="a")["vms"][0]["status"]["ha"]["max_loss_seconds"] == 300
        assert task("ha_info", without="node3", wait=True)["survives"]

        disarm = partial(task, "ha", state="disarmed")
        assert disarm(check=True)["diff"]["after"] == "armed: false\n"
        assert [disarm()["changed"], disarm()["changed"]] == [True, False]
        plan = task("ha_info")
        assert (plan["survives"], plan["status"]["armed"]) == (False, False)
        late = task("ha_info", fails=True, wait=True, wait_timeout=0.1)
        assert "without node1, a stays down: high availability is disarmed" in late["msg"]
        assert task("ha", state="armed")["status"]["armed"]

        gone = partial(task, "bmc", name="node1", state="absent")
        assert [gone(check=item)["changed"] for item in (True, False, False)] == [True, True, False]

    with RedfishEmulator("127.0.0.1", {"node1": always_on, "node2": always_on}) as bmcs:
        await asyncio.to_thread(play, bmcs)
