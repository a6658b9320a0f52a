"""blixard_cluster and blixard_operation_wait."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest

from ansible_collections.blixard.core.plugins.module_utils._operation import GET
from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, reply
from ansible_collections.blixard.core.tests.unit.values import operation
from tests.collection.modules.conftest import SMALL, Task, result_of
from tests.support.cluster import Cluster
from tests.support.daemon import scratch_directory


def test_only_the_given_rules_change(task: Task) -> None:
    before = task("cluster")["placement"]
    task("cluster", placement={"enforce": False})
    result = task("cluster", fails=True, placement={"free_disk": 1.5}, images={"replicas": -1})
    assert result["changed"] and result["msg"].startswith("images.replicas: ")
    assert task("cluster")["placement"] == {**before, "enforce": False, "free_disk": 1.5}
    assert task("cluster", placement=before)["changed"]


@pytest.mark.parametrize("state", ["failed", "cancelled"])
def test_an_operation_that_does_not_complete_fails_the_task(api: ApiServer, state: str) -> None:
    ended = operation(state, message="disk full")
    api.script(GET, reply({"operation": operation("transferring")}), reply({"operation": ended}))
    result = result_of("operation_wait", fails=True, id=ended["id"], endpoint=api.endpoint)
    assert result["msg"].endswith(f"{state}: disk full") and result["operation"] == ended


@pytest.mark.slow
async def test_two_nodes_get_a_platform_and_an_even_load() -> None:
    with scratch_directory() as root:
        async with Cluster(root, size=1, agents=1) as cluster:
            task = partial(result_of, endpoint=cluster.endpoint("n1"))
            await asyncio.to_thread(balance, task, root / "tiny.raw")


def balance(task: Task, disk: Path) -> None:
    disk.write_bytes(bytes(2**20))
    task("image", name="tiny", path=str(disk), pinned=["all"])
    checks = (True, False, False)
    raised = [task("cluster", raise_platform=True, check=check) for check in checks]
    assert [one["changed"] for one in raised] == [True, True, False]
    assert raised[0]["diff"] == raised[1]["diff"]
    vms = [{"name": name} for name in "abcd"]
    task("vms", vms=vms, defaults={**SMALL, "memory": 1024, "state": "started", "node": "n1"})
    task("vms", vms=vms, defaults={"node": "*"})
    balanced = [task("cluster", balance=True, check=check) for check in checks]
    assert [one["changed"] for one in balanced] == [True, True, False], str(balanced)
    name = task("vm_info", node="a1")["vms"][0]["spec"]["name"]
    move = task("vm_migrate", name=name, node="n1", wait=False)["operation"]
    assert task("operation_wait", id=move["id"])["operation"]["state"] == "completed"
    assert task("vm_info", name=name)["vms"][0]["node"] == "n1"
