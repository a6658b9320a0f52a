"""A node reports the properties of its host."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.daemon.host import node_report
from blixard.model.errors import BlixardError, Code
from tests.support.clusters.in_process_node import InProcessNode


async def test_node_retries_when_the_hypervisor_times_out_on_host_facts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_report, "RETRY_SECONDS", 0.0)
    node, timeouts = InProcessNode(tmp_path), [BlixardError(Code.UNAVAILABLE, "timed out")] * 2
    node.fail = lambda operation, uuid: (
        timeouts.pop() if timeouts and operation == "facts" else None
    )
    await node.start()
    assert node.state.nodes["n1"].cpus > 0
    await node.stop()
    assert not timeouts
