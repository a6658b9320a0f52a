"""Data that appears again is compared with its copies, and only older data is refused."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from uuid import uuid4

import pytest

from blixard.hypervisor.host.files import partial_path
from blixard.hypervisor.host.layout import Layout, marker_path
from blixard.model.recovery_point import PointKind
from blixard.model.vm_recovery import OldDiskCause
from blixard.reconcile.backup import rollback_check
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.captures import STORE_WAIT_SECONDS
from tests.daemon.recovery.test_storage_advice import (
    add_pool,
    add_vm,
    assert_runs_with,
    drive,
    files,
    problem_kinds,
    replicate,
    roll_back,
    take_snapshot,
    write,
)
from tests.support.clusters.operated import OperatedCluster, read_text, write_texts

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


def markers(cluster: OperatedCluster, name: str) -> list[tuple[int, bytes]]:
    """Return the time of each marker's last write, and its content."""
    paths = map(marker_path, files(cluster, name))
    return [(path.stat().st_mtime_ns, path.read_bytes()) for path in paths]


async def change_drive(cluster: OperatedCluster, node: str, other: Path | None) -> None:
    """Give a host another drive or an empty one, and accept that drive."""
    directory = drive(cluster, node)
    await cluster[node].power_off()
    roll_back(directory, other) if other else shutil.rmtree(directory)
    await cluster.bring_back(node)
    await cluster.follow("pool_empty", "pool/fast")


@pytest.mark.parametrize("copy", [PointKind.BACKUP, PointKind.REPLICA])
async def test_former_drive_does_not_replace_a_newer_copy(
    cluster: OperatedCluster, copy: PointKind
) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await cluster.run("vm create web --node node2 --memory 64MiB --image tiny --pool fast")
    write(cluster, "web", "older")
    await cluster.run("vm backup create web")
    former = take_snapshot(drive(cluster, "node2"))
    await change_drive(cluster, "node2", None)
    await cluster.follow("vm_disk_lost", "vm/web")
    await cluster.run("vm start web")
    data = write(cluster, "web", "newer")
    if copy is PointKind.REPLICA:
        await replicate(cluster, "web")
    else:
        await cluster.run("vm backup create web")

    await change_drive(cluster, "node2", former)
    problem = await cluster.problem("vm_rolled_back", "vm/web")
    assert "gone back in time" in await cluster.run("vm start web", code=1)
    assert (await cluster.client.list_recovery_points("web")).points[0].kind is copy
    await cluster.run_advice(problem)
    await cluster.run("vm start web")
    await assert_runs_with(cluster, "web", data)


async def test_older_disk_is_compared_on_another_host(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await add_vm(cluster, "web", "node2")
    former = take_snapshot(drive(cluster, "node2"))
    await cluster.run("vm migrate web --to node1")
    write(cluster, "web", "newer")
    await cluster.run("vm backup create web")
    await cluster.run("vm migrate web --to node2")
    await cluster.run("vm stop web")
    roll_back(drive(cluster, "node2"), former)
    assert "gone back in time" in await cluster.run("vm start web", code=1)


async def test_disks_without_markers_are_not_old(cluster: OperatedCluster) -> None:
    await add_pool(cluster)
    await add_vm(cluster, "web")
    await cluster.run("vm backup create web")
    data = write(cluster, "web", "newer")
    await cluster.run("vm stop web")
    for path in files(cluster, "web"):
        marker_path(path).unlink()
    await cluster.run("vm start web")
    await assert_runs_with(cluster, "web", data)
    assert markers(cluster, "web") and not await problem_kinds(cluster, "vm/web")


@pytest.mark.parametrize("disk", [0, 1], ids=["root", "volume"])
async def test_disk_of_unknown_age_keeps_the_replica(cluster: OperatedCluster, disk: int) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await add_vm(cluster, "web")
    newer = write(cluster, "web", "newer")
    await replicate(cluster, "web")
    await cluster.run("vm stop web")
    paths = files(cluster, "web")
    await cluster["node1"].power_off()
    older = write_texts(paths, "older")
    marker_path(paths[disk]).unlink()
    await cluster.bring_back("node1")
    await cluster.run("vm start web")
    await replicate(cluster, "web")
    await assert_runs_with(cluster, "web", older)

    (kept,) = cluster.state.old_disks.values()
    assert (kept.node, kept.cause, kept.expires_at_ms) == ("node2", OldDiskCause.REPLICA, 0)
    await cluster.run(f"vm recover web --old-disk {kept.id}")
    await assert_runs_with(cluster, "web", newer)


async def test_transfer_that_finds_no_marker_keeps_the_replica_once(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await add_vm(cluster, "web")
    replicated = write(cluster, "web", "replicated")
    await replicate(cluster, "web")
    marker = marker_path(files(cluster, "web")[0])
    marker.unlink()
    partial_path(marker).mkdir()  # No new marker can be written.
    for text in ("first", "second", "third"):
        write(cluster, "web", text)
        await replicate(cluster, "web")
    (kept,) = cluster.state.old_disks.values()
    assert (list(map(read_text, kept.paths)), marker.exists()) == (replicated, False)


async def test_ordinary_changes_keep_no_replica(cluster: OperatedCluster) -> None:
    async def assert_replica_is_replaced() -> None:
        write(cluster, "web", f"after {cluster.vm('web').revision}")
        await replicate(cluster, "web")
        assert OldDiskCause.REPLICA not in {d.cause for d in cluster.state.old_disks.values()}
        assert not (cluster.vm("web").diverged_replicas or cluster.vm("web").rollback)

    await cluster.add_hosts("node2", "node3")
    await add_pool(cluster)
    await add_vm(cluster, "web")
    await replicate(cluster, "web")
    await cluster.run("vm backup create web")

    await cluster["node1"].stop()
    layout = Layout(drive(cluster, "node1"))
    layout.former_capture_marker("vm").parent.mkdir(exist_ok=True)
    for marker in list(drive(cluster, "node1").rglob("*.age")):  # as version 0.19.0 has them
        is_root = marker.parent != layout.volumes
        name = f"vm-{marker.parent.name}" if is_root else f"volume-{marker.name.split('.')[0]}"
        marker.rename(layout.former_capture_marker(name))
    await cluster.bring_back("node1")
    await assert_replica_is_replaced()

    for pool in ("default", "fast"):
        await cluster.run(f"volume move web-data --pool {pool}")
        await cluster.run("vm wait web --for disks_moved")
    await assert_replica_is_replaced()
    await cluster.run("vm migrate web --to node2")
    await assert_replica_is_replaced()
    await cluster.run("vm stop web")
    await cluster.run("vm backup restore web --replace --start")
    await assert_replica_is_replaced()
    await cluster.run("vm backup create web")
    (former,) = cluster.state.old_disks
    await cluster.run(f"vm recover web --old-disk {former}")
    await assert_replica_is_replaced()
    await cluster.lose("node2")
    await cluster.run("vm recover web --host-is-off")
    await assert_replica_is_replaced()


def markers_without_disk(cluster: OperatedCluster) -> list[Path]:
    return [path for path in cluster.root.rglob("*.age") if not path.with_suffix("").exists()]


@pytest.mark.parametrize("options", ["", "--keep-volumes"])
async def test_return_to_an_old_disk_is_no_rollback(cluster: OperatedCluster, options: str) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await add_vm(cluster, "web")
    await cluster.run("vm backup create web")
    root, _ = write(cluster, "web", "former")
    await cluster.run("vm stop web")
    await cluster.run(f"vm backup restore web --replace --start {options}")
    (former,) = cluster.state.old_disks
    write(cluster, "web", "newer")
    await cluster.run("vm backup create web")
    await replicate(cluster, "web")

    await cluster.run(f"vm recover web --old-disk {former}")
    await cluster["node1"].restart()
    await cluster.run("vm backup create web")
    await replicate(cluster, "web")
    assert read_text(files(cluster, "web")[0]) == root
    assert "vm_rolled_back" not in await problem_kinds(cluster, "vm/web")
    assert not markers_without_disk(cluster)


async def test_restore_leaves_no_marker_of_the_former_volume(cluster: OperatedCluster) -> None:
    await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    await cluster.run("vm stop web")
    marker = marker_path(cluster.files("web")[1])
    marker.write_text(f"{2**62}\n")
    await cluster.run("vm backup restore web --replace --start")
    assert not markers_without_disk(cluster)
    assert not any(str(2**62)[:-2] in path.read_text() for path in cluster.root.rglob("*.age"))


@pytest.mark.parametrize("verb", ["adopt", "delete"])
async def test_marker_follows_a_volume_through_the_trash(
    cluster: OperatedCluster, verb: str
) -> None:
    await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    volume = cluster.files("web")[1]
    orphan = Path(shutil.copy(volume, volume.with_stem(str(uuid4()))))
    marker_path(orphan).write_text("7\n")

    await cluster.run(f"unused delete {orphan.stem} --node node1 --to-trash")
    (entry,) = (await cluster.client.unused_data()).entries
    assert marker_path(Path(*entry.paths)).read_text() == "7\n"
    if verb == "adopt":
        await cluster.run(f"unused adopt {entry.id} --node node1 --name found")
        assert marker_path(orphan).read_text() == "7\n"
    else:
        await cluster.run(f"unused delete {entry.id} --node node1")
    assert not markers_without_disk(cluster)


async def test_adopted_older_disks_are_no_rollback(cluster: OperatedCluster) -> None:
    await add_pool(cluster)
    await add_vm(cluster, "web")
    older, uuid = write(cluster, "web", "older"), cluster.vm("web").uuid
    await cluster.run("vm stop web")
    snapshot = take_snapshot(drive(cluster, "node1")).rename(cluster.root / "snapshot")
    await cluster.run("vm start web")
    write(cluster, "web", "newer")
    await cluster.run("vm backup create web")
    await cluster.run("vm delete web --force")
    await cluster.run("volume delete web-data")
    await cluster["node1"].stop()
    roll_back(drive(cluster, "node1"), snapshot)
    await cluster["node1"].start()

    await cluster.run(f"unused adopt {uuid} --node node1")
    await cluster["node1"].restart()
    await cluster.run("vm start web")
    await cluster.run("vm backup create web")
    await assert_runs_with(cluster, "web", older)
    assert not await problem_kinds(cluster, "vm/web")


async def test_copy_of_a_stopped_guest_is_as_new_as_later_captures(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await add_vm(cluster, "web")
    await cluster.run("vm backup create web")
    directory = drive(cluster, "node1")
    while_running = take_snapshot(directory).rename(cluster.root / "while running")
    data = write(cluster, "web", "last")
    await cluster.run("vm stop web")
    stopped, before = take_snapshot(directory), markers(cluster, "web")
    for options in ("", "", "--full"):
        await cluster.run(f"vm backup create web {options}")
    await replicate(cluster, "web")
    await cluster["node1"].restart()
    await cluster.run("vm backup create web")
    assert markers(cluster, "web") == before

    roll_back(directory, while_running)
    assert "gone back in time" in await cluster.run("vm start web", code=1)
    roll_back(directory, stopped)
    await cluster.run("vm start web")
    await assert_runs_with(cluster, "web", data)


async def test_only_a_changed_disk_is_marked(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await add_vm(cluster, "web")
    await replicate(cluster, "web")
    await cluster.run("vm backup create web")
    root, volume = markers(cluster, "web")
    await replicate(cluster, "web")
    await cluster.run("vm backup create web")
    assert markers(cluster, "web") == [root, volume]

    snapshot = take_snapshot(drive(cluster, "node1"))
    write_texts(files(cluster, "web")[:1], "newer")
    await replicate(cluster, "web")
    assert markers(cluster, "web")[1] == volume
    roll_back(drive(cluster, "node1"), snapshot)
    await cluster.problem("vm_rolled_back", "vm/web")
    rollback = cluster.vm("web").rollback
    assert rollback and rollback.volumes == ("",)


async def test_rolled_back_replica_has_its_own_age(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2", "node3")
    await cluster.run("node cordon node1")
    await cluster.add_vm("web", node="node2")
    await replicate(cluster, "web")
    (older,) = cluster.vm("web").kept_standbys
    holder = cluster[older.node]
    await holder.stop()
    snapshot = take_snapshot(holder.data_dir / "standby")
    await cluster.bring_back(holder.name)
    data = cluster.write("web", "newer")
    await cluster.run("vm backup create web")
    await replicate(cluster, "web")
    await cluster.lose("node2")
    await holder.stop()
    roll_back(holder.data_dir / "standby", snapshot)
    await cluster.bring_back(holder.name)

    await cluster.until(lambda: "gone back in time" in cluster.vm("web").kept_standbys[0].error)
    points = (await cluster.client.list_recovery_points("web")).points
    kinds = [point.kind for point in points if point.is_usable]
    assert kinds == [PointKind.BACKUP, PointKind.REPLICA]
    await cluster.assert_backup_has("web", data, "--node node3")


async def test_rolled_back_single_host_does_not_autostart(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = cluster["node1"]
    await cluster.add_vm("web")
    await cluster.add_vm("idle")
    await cluster.run("vm backup create web")
    await cluster.run("vm backup create idle")
    data = cluster.write("idle", "last")
    await cluster.run("vm stop idle")
    await host.power_off()
    snapshot = take_snapshot(host.data_dir)
    await host.start()
    await cluster.run("vm start web")
    cluster.write("web", "newer")
    for name in ("web", "idle"):
        await cluster.run(f"vm backup create {name}")
    await host.power_off()
    roll_back(host.data_dir, snapshot)
    check = rollback_check._check_against_store

    async def check_slowly(ports: BackupPorts, store: str) -> None:
        await asyncio.sleep(STORE_WAIT_SECONDS / 2)
        await check(ports, store)

    monkeypatch.setattr(rollback_check, "_check_against_store", check_slowly)
    await host.start()
    await cluster.problem("vm_rolled_back", "vm/web")
    assert not host.guest_devices(), "no guest runs"
    await cluster.run("vm start idle")
    await cluster.assert_runs_with("idle", data)
