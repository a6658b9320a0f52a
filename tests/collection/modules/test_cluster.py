"""blixard_cluster and blixard_operation_wait."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest

from ansible_collections.blixard.core.plugins.module_utils._cluster import RULES
from ansible_collections.blixard.core.plugins.module_utils._operation import GET
from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, error, reply
from ansible_collections.blixard.core.tests.unit.values import operation, plan
from tests.collection.modules.conftest import SMALL, Task, result_of
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory


def test_only_the_given_rules_change(task: Task) -> None:
    before = task("cluster")["placement"]
    task("cluster", placement={"enforce": False})
    result = task("cluster", fails=True, placement={"free_disk": 1.5}, images={"replicas": -1})
    assert result["changed"] and result["msg"].startswith("images.replicas: ")
    assert task("cluster")["placement"] == {**before, "enforce": False, "free_disk": 1.5}
    assert task("cluster", placement=before)["changed"]


def test_load_balancing_is_set_once_and_reported(task: Task) -> None:
    before = task("cluster")["placement"]
    placement = {"balance_mode": "recommend", "balance_threshold": 70}
    results = [task("cluster", placement=placement, check=check) for check in (True, False, False)]
    assert [result["changed"] for result in results] == [True, True, False]
    assert results[0]["diff"] == results[1]["diff"]
    info = task("cluster_info")
    assert info["placement"] == before | placement
    assert info["balancing"]["recommendations"] == []
    assert not task("cluster", balance=True, by_load=True)["changed"]
    refused = task("cluster", fails=True, check=True, placement={"balance_moves_per_hour": 0})
    assert refused["msg"].startswith("placement.balance_moves_per_hour: must be from 1 to 60")
    task("cluster", placement=before)


def test_info_returns_the_problems(task: Task, tmp_path: Path) -> None:
    task("pool", name="broken", path=str(tmp_path / "missing"))
    result = task("cluster_info")
    task("pool", name="broken", state="absent")
    (problem,) = [found for found in result["problems"] if found["subject"] == "pool/broken"]
    assert (problem["kind"], problem["severity"]) == ("pool_unavailable", "warning")
    assert result["fault_tolerance"]["spare_hosts"] == 0


def test_info_fails_with_the_problems_without_quorum(api: ApiServer) -> None:
    problems = [{"kind": "no_quorum"}]
    api.script("ClusterService/GetClusterStatus", error("deadline_exceeded", "no leader"))
    api.script("ProblemService/ListProblems", reply({"problems": problems}))
    assert result_of("cluster_info", fails=True, endpoint=api.endpoint)["problems"] == problems


@pytest.mark.parametrize("state", ["failed", "cancelled"])
def test_an_operation_that_does_not_complete_fails_the_task(api: ApiServer, state: str) -> None:
    ended = operation(state, message="disk full")
    api.script(GET, reply({"operation": operation("transferring")}), reply({"operation": ended}))
    result = result_of("operation_wait", fails=True, id=ended["id"], endpoint=api.endpoint)
    assert result["msg"].endswith(f"{state}: disk full") and result["operation"] == ended


@pytest.mark.parametrize("why", ["", "no room"])
def test_balancing_succeeds_only_if_every_vm_migrates(api: ApiServer, why: str) -> None:
    """The API is scripted, because fake guests cannot migrate between processes."""
    for rules in RULES.values():
        api.script(rules.read, reply({"rules": dict.fromkeys(rules.fields.values(), 1)}))
    begun = {"changed": True, "warnings": [], "operation": plan("preparing")}
    api.script("ClusterService/BalanceCluster", reply(begun))
    api.script(GET, reply({"operation": plan(failed=why, message=why)}))
    result = result_of("cluster", fails=bool(why), balance=True, endpoint=api.endpoint)
    assert result["msg"].endswith(why or "2 VMs migrated")
    assert result["operation"]["state"] == "completed"


@pytest.mark.slow
async def test_platform_balance_and_drain_work_on_two_nodes() -> None:
    with scratch_directory() as root:
        async with Cluster(root, size=1, agents=1) as cluster:
            task = partial(result_of, endpoint=cluster.endpoint("n1"))
            await asyncio.to_thread(exercise_cluster, task, root / "tiny.raw")


def exercise_cluster(task: Task, disk: Path) -> None:
    disk.write_bytes(bytes(2**20))
    task("image", name="tiny", path=str(disk), pinned=["all"])
    checks = (True, False, False)
    raised = [task("cluster", raise_platform=True, check=check) for check in checks]
    assert [item["changed"] for item in raised] == [True, True, False]
    assert raised[0]["diff"] == raised[1]["diff"]
    assert not task("cluster", balance=True)["changed"]
    vms = [{"name": name} for name in "ab"]
    task("vms", vms=vms, defaults={**SMALL, "memory": 1024, "state": "started", "node": "n1"})
    task("vms", vms=vms, defaults={"node": "*"})
    assert task("cluster", balance=True, check=True)["msg"] == "1 VM would migrate"
    task("node", name="a1", state="cordoned")
    drain = task("node", name="n1", state="drained", unmovable="shut_down", wait=False)["operation"]
    assert task("operation_wait", id=drain["id"])["operation"]["state"] == "completed"
    assert {vm["status"]["state"] for vm in task("vm_info")["vms"]} == {"stopped"}
