"""A node reports its properties in a form that every member can decode."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.daemon.host import node_report
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from tests.support.clusters.in_process_node import InProcessNode


async def test_new_fields_are_reported_only_after_the_feature_level_rises(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = InProcessNode(tmp_path)
    settings = node.settings
    node.settings = replace(settings, p2p=replace(settings.p2p, enable_image_sharing=False))
    with monkeypatch.context() as older:
        older.setattr(c, "FEATURE_LEVEL", c.SHARING_LEVEL - 1)
        await node.start(serve=False)
    assert node.state.level == c.SHARING_LEVEL - 1
    await node.stop()
    await node.start()
    reports = []

    def is_reported() -> bool:
        reports.append((node.state.level, node.state.nodes["n1"].image_sharing))
        return reports[-1][1] is False

    await node.until(is_reported)
    await node.stop()
    assert all(sharing is UNSET for level, sharing in reports if level < c.SHARING_LEVEL)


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
