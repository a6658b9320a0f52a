"""blixard_member, blixard_operation and blixard_vm_adopt, on three daemons in this process."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest

from blixard.model.foreign import ForeignDomain
from tests.collection.modules.conftest import SMALL, Task, result_of
from tests.collection.test_rolling_migration_live import Cluster, cluster

__all__ = ["cluster"]
pytestmark = pytest.mark.slow


@pytest.fixture
def task(cluster: Cluster) -> Task:
    return partial(result_of, endpoint=cluster.endpoints["node1"])


async def test_member_changes_role_becomes_leader_and_is_removed(task: Task) -> None:
    def play() -> None:
        member = partial(task, "member", name="node3")
        assert member(check=True, role="learner")["changed"] and not member()["changed"]
        assert not member(role="learner")["member"]["votes"]
        assert not member(role="learner")["changed"]
        assert member(fails=True, leader=True)["msg"].startswith("leader: ")
        assert member(role="voter", leader=True)["member"]["leads"]
        assert not member(role="voter", leader=True)["changed"]
        assert not any(member(check=item, replace=True)["changed"] for item in (True, False))
        assert member(fails=True, replace=True, role="voter")["msg"].startswith("replace: ")
        gone = partial(task, "member", name="node2", state="absent")
        assert [gone(check=item)["changed"] for item in (True, False, False)] == [True, True, False]
        task("member", fails=True, name="node2")

    await asyncio.to_thread(play)


async def test_a_drain_is_cancelled(task: Task, cluster: Cluster, tmp_path: Path) -> None:
    def begin() -> str:
        (tmp_path / "tiny.raw").write_bytes(bytes(2**20))
        task("image", name="tiny", path=str(tmp_path / "tiny.raw"))
        task("vm", name="a", node="node1", state="started", **SMALL)
        for other in ("node2", "node3"):
            task("node", name=other, state="cordoned")
        drain = task("node", name="node1", state="drained", unmovable="shut_down", wait=False)
        return drain["operation"]["id"]

    def cancel(operation: Task) -> None:
        assert operation(fails=True, state="resolved")["msg"].startswith("host_is_off: ")
        assert operation(check=True, state="cancelled")["changed"]
        assert operation(state="cancelled")["operation"]["state"] == "cancelled"
        assert not operation(state="cancelled")["changed"]

    # Keeps the drain running.
    cluster.backend("node1").faults.ignores_power_button = lambda uuid: True
    await asyncio.to_thread(cancel, partial(task, "operation", id=await asyncio.to_thread(begin)))


async def test_a_domain_is_adopted_once(task: Task, cluster: Cluster, tmp_path: Path) -> None:
    disk = tmp_path / "legacy.img"
    disk.write_bytes(b"somebody's data" * 1000)
    cluster.backend("node1").foreign_domains += (
        ForeignDomain(name="legacy", uuid="u", vcpus=2, memory_mib=48, disk_path=str(disk)),
        ForeignDomain(name="busy", uuid="b", problem="it is running: shut it down first"),
    )

    def play() -> None:
        assert {domain["name"] for domain in task("domain_info")["domains"]} == {"legacy", "busy"}
        adopt = partial(task, "vm_adopt", domain="legacy", name="a", memory="64MiB", start=True)
        assert adopt(check=True)["changed"] and not task("vm_info")["vms"]
        created = adopt()["vm"]
        assert (created["spec"]["vcpus"], created["spec"]["memory_mib"]) == (2, 64)
        assert created["status"]["state"] == "running" and not adopt()["changed"]
        assert "shut it down" in adopt(domain="busy", name="b", check=True)["warnings"][0]
        assert "shut it down" in adopt(domain="busy", name="b", fails=True)["msg"]

    await asyncio.to_thread(play)
