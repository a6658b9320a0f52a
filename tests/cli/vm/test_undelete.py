"""What ``blixard vm delete`` and ``blixard vm undelete`` keep and report."""

from __future__ import annotations

import pytest

from blixard.state.replay_levels import RETAINED_SNAPSHOTS_LEVEL
from blixard.state.vm.retention import retained_snapshots
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode


@pytest.mark.parametrize("volumes", [("data",), ()], ids=["volume kept", "volume deleted"])
async def test_a_snapshot_without_volumes_is_retained(
    run: Run, cluster: ApiNode, volumes: tuple[str, ...]
) -> None:
    async def output(command: str) -> str:
        result = await run(*command.split())
        assert result.code == 0, result.err
        return " ".join((result.out + result.err).split())

    await cluster.node.upload(b"boot" * 1024, name="base")
    await output("cluster retention --keep 1d")
    await output("vm create db --image base --label set=db --no-start")
    await output("vm snapshot create db early")
    await output("vm update db --volume data,size=4")
    await output("vm snapshot create db late")
    assert retained_snapshots(cluster.node.vm("db"), RETAINED_SNAPSHOTS_LEVEL - 1) == ()
    deletion = await output("vm delete db --yes")
    assert "deleted permanently: late" in deletion
    if not volumes:
        await output("volume delete data --yes")
    advice = deletion.split("'")[1].removeprefix("blixard ")
    await output(f"{advice} --as old")
    vm = cluster.node.vm("old")
    assert not vm.spec.labels
    assert [snapshot.name for snapshot in vm.kept_snapshots] == ["early"]
    assert vm.snapshot_scope("early").later_volumes == volumes
    await output("vm snapshot revert old early --yes")
