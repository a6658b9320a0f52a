"""Volumes move between the nodes of complete daemons."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.hypervisor.disks import socket_work
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.vm import DiskSpec, VmSpec
from blixard.model.volume import VolumeRecord, VolumeState
from blixard.reconcile.volume_files import VolumeFiles
from blixard.state.vm import volume_moves
from tests.support.clusters.operated import OperatedCluster

SMALL = "--image tiny --disk 2MiB --memory 64MiB"


def copies(cluster: OperatedCluster, name: str) -> dict[str, Path]:
    uuid = cluster.state.volumes[name].uuid
    return {
        node: path
        for node, host in cluster.hosts.items()
        for path in host.data_dir.glob(f"volumes/{uuid}.*")
        if path.suffix != ".age"
    }


async def until_only_on(cluster: OperatedCluster, name: str, node: str) -> None:
    def is_at_rest() -> bool:
        volume = cluster.state.volumes[name]
        return volume.state is VolumeState.READY and not (volume.move or volume.left_on)

    await cluster.until(is_at_rest)
    assert (cluster.state.volumes[name].node, list(copies(cluster, name))) == (node, [node])


async def detached_volume(cluster: OperatedCluster) -> str:
    """Leave the volume old-data on node2, and the VM web on node1. Return the volume's data."""
    await cluster.add_hosts("node2")
    _, data = await cluster.add_vm("old", node="node2")
    await cluster.run("vm update old --no-volumes")
    await cluster.until(lambda: not cluster.state.vm_by_volume("old-data"))
    await cluster.run(f"vm create web --node node1 {SMALL}")
    return data


async def test_new_volume_follows_its_first_vm_while_its_node_is_down(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await cluster.run("node cordon node1")
    assert "on node2" in await cluster.run("volume create data --size 1MiB")
    await cluster.run("node uncordon node1")
    await cluster.lose("node2")
    await cluster.run(f"vm create web {SMALL} --volume data")
    await cluster.bring_back("node2")
    await until_only_on(cluster, "data", "node1")


async def test_data_follows_the_vm_that_attaches_it(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = await detached_volume(cluster)
    spec = VmSpec(name="web", disks=(DiskSpec("old-data"),))
    plan = await cluster.client.apply_vm(spec, update_mask=["disks"], dry_run=True)
    assert plan.actions[0] == "move volume old-data to node node1"
    assert not cluster.state.volumes["old-data"].move

    monkeypatch.setattr("blixard.services.vm.volume_moves.WAIT_SECONDS", 0.001)
    with pytest.raises(BlixardError) as caught:
        await cluster.client.update_vm(spec, update_mask=["disks"])
    assert caught.value.reason == Reason.VOLUME_MOVING
    monkeypatch.setattr("blixard.services.vm.volume_moves.WAIT_SECONDS", 0.3)
    await cluster.run("vm update web --volume old-data")
    await until_only_on(cluster, "old-data", "node1")
    assert cluster.read("web")[1] == data
    assert "migrate the VM" in await cluster.run("volume move old-data --node node2", code=1)


async def test_attachment_on_the_source_cancels_a_move(cluster: OperatedCluster) -> None:
    await detached_volume(cluster)
    await cluster.client.apply_volume("old-data", node="node1")
    await cluster.run("vm update old --volume old-data")
    data = cluster.write("old", "later")
    await until_only_on(cluster, "old-data", "node2")
    await cluster.assert_runs_with("old", data)


async def test_failed_copy_changes_nothing_and_a_second_run_succeeds(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = await detached_volume(cluster)

    async def fail(*_: object) -> None:
        raise BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(socket_work, "send_file", fail)
        output = await cluster.run("vm update web --volume old-data", code=1)
        cancel = "volume move old-data --node node2"
        assert f"'blixard {cancel}'" in output
        assert "is no longer moving, and stays on node2" in await cluster.run(cancel)
        await cluster.run("vm update web --volume old-data", code=1)
    assert "failed to move volume old-data to node node1: the disk is full" in output
    assert not cluster.vm("web").spec.disks
    await cluster.run("vm update web --volume old-data")
    assert cluster.read("web")[1] == data


async def test_volume_of_an_unreachable_node_is_refused(cluster: OperatedCluster) -> None:
    await detached_volume(cluster)
    await cluster.lose("node2")
    output = await cluster.run("vm update web --volume old-data", code=1)
    assert "node node2 is unreachable" in output


async def test_emptied_node_can_be_removed(cluster: OperatedCluster) -> None:
    data = await detached_volume(cluster)
    assert "old-data moves to node node1" in await cluster.run("node drain node2 --all --dry-run")
    await cluster.run("vm delete old --yes --force")
    refusal = await cluster.run("cluster remove node2 --yes", code=1)
    assert "blixard node drain node2 --all moves the volumes away" in refusal
    assert "node2 has no volumes left" in await cluster.run("node drain node2 --all")
    assert not await cluster.client.volumes(node="node2")
    await cluster.run("cluster remove node2")
    await cluster.run("vm update web --volume old-data")
    assert cluster.read("web")[1] == data


async def test_new_volume_keeps_the_data_of_its_first_vm(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.run("volume create data --size 1MiB")
    await cluster.run(f"vm create old --node node2 {SMALL} --volume data")
    _, data = cluster.write("old", "first")
    await cluster.run("vm update old --no-volumes")
    await cluster.until(lambda: not cluster.state.vm_by_volume("data"))
    await cluster.run(f"vm create web --node node1 {SMALL} --volume data")
    assert cluster.read("web")[1] == data


async def test_attached_volume_cannot_move(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("web")
    volume = cluster.state.volumes["web-data"]
    assert "attached to VM web" in volume_moves.move_blocker(cluster.state, volume, "node2")


async def test_source_keeps_its_copy_until_the_target_has_confirmed_the_file(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await detached_volume(cluster)
    install = VolumeFiles.install

    async def install_and_lose(
        files: VolumeFiles, volume: VolumeRecord, received: Path, check: Callable[[], object]
    ) -> None:
        await install(files, volume, received, check)
        files.path(volume).unlink()

    monkeypatch.setattr(VolumeFiles, "install", install_and_lose)
    await cluster.client.apply_volume("old-data", node="node1")
    await cluster.until(lambda: cluster.state.volumes["old-data"].state is VolumeState.FAILED)
    await asyncio.sleep(0.3)  # long enough for a cleanup
    assert list(copies(cluster, "old-data")) == ["node2"]


async def test_copy_of_a_cancelled_move_is_not_installed(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await detached_volume(cluster)
    install, is_installed = VolumeFiles.install, []

    async def cancel_and_install(
        files: VolumeFiles, volume: VolumeRecord, received: Path, check: Callable[[], object]
    ) -> None:
        await cluster.client.apply_volume("old-data", node="node2")
        try:
            await install(files, volume, received, check)
        finally:
            is_installed.append(files.path(volume).exists())

    monkeypatch.setattr(VolumeFiles, "install", cancel_and_install)
    await cluster.client.apply_volume("old-data", node="node1")
    await cluster.until(lambda: is_installed)
    assert is_installed == [False]
