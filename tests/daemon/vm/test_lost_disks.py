"""The remedies for lost disks among complete daemons, through the CLI and the modules."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.fake import content
from blixard.model.vm import DiskSpec
from blixard.state.liveness import unreachable_since
from tests.daemon.replication.test_failover_and_restore import (
    REPLICATED,
    Pair,
    detect_failure_quickly,
    pair,
)
from tests.support.remedies import advised_commands, find

__all__ = ["pair"]
pytestmark = pytest.mark.slow


def paths(pair: Pair) -> dict[str, Path]:
    state = pair.first.state
    layout = pair.layout(state.vm("db").node)
    volumes = {name: layout.volume(volume.uuid) for name, volume in state.volumes.items()}
    return {"": layout.vm(state.vm("db").uuid).disk, **volumes}


def contents(pair: Pair) -> dict[str, object]:
    return {name: content.DiskContent(path).blocks() for name, path in paths(pair).items()}


async def lose(pair: Pair, *names: str) -> None:
    await pair.run("vm stop db")
    for name in names:
        paths(pair)[name].unlink()
    assert "is missing" in await pair.run("vm start db", 1)


async def follow_advice(pair: Pair) -> None:
    problem = find((await pair.client.problems()).problems, "vm_disk_lost", "vm/db")
    assert problem is not None
    for command in advised_commands(problem.remedy):
        await pair.run(" ".join(command) + (" --yes" if "--replace" in command else ""))
    await pair.run("vm start db")
    assert not find((await pair.client.problems()).problems, "vm_disk_lost", "vm/db")


async def test_advice_restores_only_the_lost_disks(pair: Pair) -> None:
    await pair.vm("db", "node2", disks=(DiskSpec("data", 4), DiskSpec("logs", 4)))
    for lost in (("",), ("data",), ("", "logs"), ("", "data", "logs")):
        for name, path in paths(pair).items():
            content.write(path, 0, f"{name} in the backup before {lost}".encode())
        await pair.run("vm backup create db")
        for name in paths(pair).keys() - lost:
            content.write(paths(pair)[name], 0, b"newer than the backup")
        expected = contents(pair)
        await lose(pair, *lost)
        assert "(disk lost)" in await pair.run("vm list")
        await follow_advice(pair)
        assert contents(pair) == expected


async def test_replica_is_preferred_and_never_overwritten(pair: Pair) -> None:
    await pair.vm("db", "node2", protect=REPLICATED)
    content.write(paths(pair)[""], 0, b"replicated at the stop")
    expected = contents(pair)
    await lose(pair, "")
    assert "would overwrite the replica" in await pair.run("vm recreate-disk db --yes", 1)
    await follow_advice(pair)
    assert contents(pair) == expected


async def test_refusal_names_the_unreachable_node_of_the_replica(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await pair.vm("db", "node1", protect=REPLICATED)
    await lose(pair, "")
    detect_failure_quickly(monkeypatch)
    await pair.stop_second()
    await pair.until(lambda state: unreachable_since(state, "node2"))
    assert "on node node2, which is unreachable" in await pair.run("vm recreate-disk db --yes", 1)


async def test_refusal_advises_force_if_the_node_of_the_replica_is_cordoned(pair: Pair) -> None:
    await pair.vm("db", "node1", protect=REPLICATED)
    await lose(pair, "")
    await pair.run("node cordon node2")
    assert "'blixard vm recover db' (add --force" in await pair.run("vm recreate-disk db --yes", 1)
    await pair.run("vm recover db --force")


async def test_modules_replace_a_lost_disk_once(pair: Pair) -> None:
    await pair.vm("db", "node2", disks=(DiskSpec("data", 4),))
    await pair.run("vm backup create db")
    await lose(pair, "", "data")
    for module, options in (
        ("backup", {"state": "disk_restored", "disk": "data", "new_volume": "data"}),
        ("vm_recreate_disk", {}),
    ):
        results = [
            await pair.task(module, name="db", check=check, **options)
            for check in (True, False, False)
        ]
        assert [result["changed"] for result in results] == [True, True, False]
    content.write(paths(pair)["data"], 0, b"newer than the backup")
    expected = contents(pair)["data"]
    await pair.task("backup", name="db", state="restored", replace=True, keep_volumes=True)
    assert contents(pair)["data"] == expected
    assert "is not lost" in await pair.run("vm recreate-disk db --yes", 1)
    await lose(pair, "data")
    output = await pair.run("vm recreate-disk db --volume data --yes")
    assert "volume data is replaced with a blank disk" in output
    assert "db is stopped" in output


async def test_unnoticed_loss_is_found_on_demand(pair: Pair) -> None:
    vm = await pair.vm("db", "node2", disks=(DiskSpec(volume="data", size_mib=4),))
    await pair.run("vm stop db")
    await pair.run("vm backup create db")
    layout = pair.layout("node2")
    layout.volume(pair.first.state.volumes["data"].uuid).unlink()
    await pair.run("vm backup restore-disk db --disk data --to data")
    await pair.run("vm backup create db")
    layout.vm(vm.uuid).disk.unlink()
    assert "best recovery point: backup" in await pair.run("vm recovery-points db")
