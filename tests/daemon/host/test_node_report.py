"""What a node says of itself is put so that every member can read it."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.daemon.host import node_report
from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from tests.support.clusters.in_process_node import InProcessNode


async def test_what_older_members_cannot_read_is_said_once_there_are_none(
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
    said = []

    def is_whole() -> bool:
        said.append((node.state.level, node.state.nodes["n1"].image_sharing))
        return said[-1][1] is False

    await node.until(is_whole)
    await node.stop()
    assert all(sharing is UNSET for level, sharing in said if level < c.SHARING_LEVEL)


async def test_a_node_waits_for_a_hypervisor_that_is_slow_to_describe_the_host(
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
