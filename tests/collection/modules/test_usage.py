"""The option `usage` of blixard_vm_info and blixard_node_info."""

from __future__ import annotations

import pytest

from tests.collection.modules.conftest import SMALL, Task
from tests.support.waiting import wait_until


@pytest.mark.slow
def test_usage_is_returned_on_request(task: Task) -> None:
    task("vm", name="off", state="stopped", **SMALL)
    task("vm", name="on", state="started", **SMALL)
    assert not any("usage" in vm for vm in task("vm_info")["vms"])
    wait_until(lambda: task("vm_info", name="on", usage="now")["vms"][0]["usage"])

    off, on = task("vm_info", usage="day", check=True)["vms"]
    assert (off["usage"], off["usage_history"]["points"]) == (None, [])
    assert on["usage"]["memory_total_bytes"] == 64 << 20
    assert on["usage_history"]["step_seconds"] == 300
    assert on["usage_history"]["points"][-1]["node"] == "n1"

    (node,) = task("node_info", usage="hour")["nodes"]
    assert node["usage"]["storage_total_bytes"] > 0
    assert node["usage_history"]["points"]
    assert "usage_history" not in task("node_info", usage="now")["nodes"][0]
