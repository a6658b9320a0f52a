"""The remedies for a rolled-back pool or host, and for a replaced drive, keep the newest data."""

from __future__ import annotations

import shutil
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.host import capture_markers
from blixard.model.errors import BlixardError
from blixard.model.recovery_point import PointKind
from blixard.model.replicated.members import MemberRole
from blixard.state.vm.rollbacks import newest_replica_ms
from tests.collection.modules.conftest import result_of
from tests.support.clusters.operated import OperatedCluster, read_text, write_texts

pytestmark = pytest.mark.slow


async def add_pool(cluster: OperatedCluster, options: str = "") -> None:
    (cluster.root / "fast").mkdir()
    await cluster.run(f"pool create fast --path {cluster.root}/fast --plain-directory {options}")


async def add_vm(cluster: OperatedCluster, name: str, node: str = "node1") -> None:
    disks = f"--image tiny --disk 2MiB --pool fast --volume {name}-data,size=1MiB"
    await cluster.run(f"vm create {name} --node {node} --memory 64MiB {disks}")


def files(cluster: OperatedCluster, name: str) -> list[Path]:
    """Return the files of a VM's disks, which must be in the pool."""
    vm = cluster.vm(name)
    paths = list(cluster[vm.node].context.disk_paths.disks(vm).values())
    assert all(path.is_relative_to(cluster.root / "fast") for path in paths), paths
    return paths


def write(cluster: OperatedCluster, name: str, text: str) -> list[str]:
    return write_texts(files(cluster, name), f"{name} {text}")


async def assert_runs_with(cluster: OperatedCluster, name: str, data: list[str]) -> None:
    await cluster.until(lambda: cluster.vm(name).state == "running")
    assert [read_text(path) for path in files(cluster, name)] == data


async def replicate(cluster: OperatedCluster, name: str) -> None:
    """Wait until the state records a replica with the VM's current data."""
    now_ms = cluster["node1"].context.now_ms()
    await cluster.run(f"vm update {name} --copies 1 --copy-every 5s")
    await cluster.until(lambda: newest_replica_ms(cluster.vm(name)) > now_ms)


def drive(cluster: OperatedCluster, node: str) -> Path:
    (directory,) = cluster.root.glob(f"fast/*-{node}")
    return directory


def take_snapshot(directory: Path) -> Path:
    copy = directory.with_name(f"copy of {directory.name}.")
    return shutil.copytree(directory, copy, ignore=shutil.ignore_patterns("permits"))


def roll_back(directory: Path, snapshot: Path) -> None:
    shutil.rmtree(directory)
    shutil.copytree(snapshot, directory)


async def task(cluster: OperatedCluster, module: str, **options: Any) -> dict[str, Any]:
    options["endpoint"] = cluster["node1"].endpoint
    return await cluster.in_thread(partial(result_of, module, **options))


async def changes(cluster: OperatedCluster, module: str, **options: Any) -> list[bool]:
    """Run a task in check mode and twice for real."""
    checks = (True, False, False)
    return [(await task(cluster, module, check=check, **options))["changed"] for check in checks]


async def problem_kinds(cluster: OperatedCluster, subject: str) -> list[str]:
    return [p.kind for p in (await cluster.client.problems()).problems if p.subject == subject]


@pytest.mark.parametrize("pooled", [0, 1], ids=["root", "volume"])
async def test_only_the_rolled_back_disk_is_replaced(cluster: OperatedCluster, pooled: int) -> None:
    def disks() -> list[Path]:
        return list(host.context.disk_paths.disks(cluster.vm("db")).values())

    host, options = cluster["node1"], ["--pool fast" * (disk == pooled) for disk in range(2)]
    await add_pool(cluster)
    await cluster.run(f"volume create data --size 1MiB {options[1]}")
    root = "--memory 64MiB --image tiny --disk 2MiB --volume data"
    await cluster.run(f"vm create db {root} {options[0]}")
    snapshot = take_snapshot(drive(cluster, "node1"))
    backed_up = write_texts(disks(), "backed up")
    await cluster.run("vm backup create db")
    expected = write_texts(disks(), "newest")
    expected[pooled] = backed_up[pooled]
    await host.power_off()
    roll_back(drive(cluster, "node1"), snapshot)
    await host.start()

    await cluster.follow("vm_rolled_back", "vm/db")
    assert [read_text(path) for path in disks()] == expected


async def test_newer_copies_survive_a_rolled_back_pool(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    names = ("rep", "web", "plain", "kept")
    for name in names:
        await add_vm(cluster, name, "node2")
    older = {name: write(cluster, name, "older") for name in names}
    await replicate(cluster, "kept")
    await cluster.run("vm backup create kept")
    snapshot = take_snapshot(drive(cluster, "node2"))
    newer = {name: write(cluster, name, "newer") for name in names}
    for name in ("rep", "kept"):
        await replicate(cluster, name)
    for name in ("web", "kept"):
        await cluster.run(f"vm backup create {name}")
    await cluster["node2"].power_off()
    roll_back(drive(cluster, "node2"), snapshot)
    await cluster.bring_back("node2")

    await cluster.run("vm start plain")
    await assert_runs_with(cluster, "plain", older["plain"])
    for name, best in {"rep": PointKind.REPLICA, "web": PointKind.BACKUP}.items():
        problem = await cluster.problem("vm_rolled_back", f"vm/{name}", "--keep-disks")
        for command in ("start", "backup create"):
            assert "gone back in time" in await cluster.run(f"vm {command} {name}", code=1)
        assert await problem_kinds(cluster, f"vm/{name}") == ["vm_rolled_back"]
        assert (await cluster.client.list_recovery_points(name)).points[0].kind is best
        await cluster.run_advice(problem)
        await cluster.until_cleared(problem)
        await cluster.run(f"vm start {name}")
        await assert_runs_with(cluster, name, newer[name])
        await cluster.run(f"vm backup create {name}")

    assert "(rolled back)" in await cluster.run("vm list")
    assert "would keep its older disks" in await cluster.run(
        "vm recover kept --keep-disks --dry-run"
    )
    assert await changes(cluster, "vm_recover", name="kept", keep_disks=True) == [True, True, False]
    assert "kept_disks" in await cluster.run("audit list -o json")
    await cluster.run("vm start kept")
    await replicate(cluster, "kept")
    await cluster.run("vm backup create kept")
    await cluster.run("vm backup restore kept --name copy")
    assert [read_text(path) for path in files(cluster, "copy")] == older["kept"]
    files(cluster, "kept")[0].unlink()
    await cluster.run("vm recover kept")
    await assert_runs_with(cluster, "kept", older["kept"])


async def test_running_guest_does_not_replace_the_newer_replica(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await add_vm(cluster, "web")
    await replicate(cluster, "web")
    snapshot = take_snapshot(drive(cluster, "node1"))
    data = write(cluster, "web", "newer")
    await replicate(cluster, "web")
    roll_back(drive(cluster, "node1"), snapshot)
    await cluster.follow("vm_rolled_back", "vm/web", "vm recover web")
    await assert_runs_with(cluster, "web", data)


async def test_problem_ends_when_the_newer_files_are_back(cluster: OperatedCluster) -> None:
    await add_pool(cluster)
    await add_vm(cluster, "web")
    directory = drive(cluster, "node1")
    older = take_snapshot(directory).rename(cluster.root / "older")
    data = write(cluster, "web", "newer")
    await cluster.run("vm backup create web")
    await cluster.run("vm stop web")
    newer = take_snapshot(directory)
    roll_back(directory, older)
    assert "gone back in time" in await cluster.run("vm start web", code=1)
    roll_back(directory, newer)
    await cluster.run("vm start web")
    await assert_runs_with(cluster, "web", data)
    assert not await problem_kinds(cluster, "vm/web")


async def test_ordered_changes_and_crashes_are_no_rollback(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    await add_vm(cluster, "web")
    await replicate(cluster, "web")
    first = await cluster.client.backup_vm("web")

    async def still_works() -> None:
        await cluster.run("vm stop web")
        await cluster.run("vm start web")
        await cluster.run("vm backup create web")

    await cluster["node1"].power_off()
    await cluster["node1"].start()
    await still_works()
    for commands in (
        "vm snapshot create web a; vm backup create web; vm snapshot revert web a",
        f"vm snapshot delete web a; vm stop web; vm backup restore web {first.id} --replace",
        "vm update web --pool default; vm update web --pool fast",
        "vm migrate web --to node2; vm migrate web --to node1",
        "vm update web --copies 0; vm update web --no-volumes; volume move web-data --node node2;"
        "volume move web-data --node node1; vm update web --volume web-data",
    ):
        for command in commands.split(";"):
            await cluster.run(command)
        await still_works()

    def fail(*_: object, **__: object) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(capture_markers, "advance", fail)
        write(cluster, "web", "unmarked")
        await still_works()
    await still_works()
    assert "rolled_back" not in await cluster.run("audit list -o json")


async def test_store_reveals_a_rolled_back_single_host(cluster: OperatedCluster) -> None:
    host = cluster["node1"]
    await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    await host.power_off()
    snapshot = take_snapshot(host.data_dir)
    await host.start()
    await cluster.run("vm start web")
    data = cluster.write("web", "newer")
    await cluster.run("vm backup create web")
    await host.power_off()
    roll_back(host.data_dir, snapshot)
    await host.start()
    await cluster.follow("vm_rolled_back", "vm/web", "backup restore web --replace")
    await host.restart()
    await cluster.run("vm start web")
    await cluster.run("vm backup create web")
    await cluster.assert_runs_with("web", data)


@pytest.mark.virtual_time  # A real engine would end the test's process.
async def test_outdated_log_is_refused_under_the_next_leader(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    host = cluster["node3"]
    await host.stop()
    snapshot = take_snapshot(host.data_dir / "raft")
    await cluster.bring_back("node3")
    await cluster.add_vm("web", node="node3")
    await host.stop()
    roll_back(host.data_dir / "raft", snapshot)
    with suppress(BlixardError):  # The leader's first heartbeat may arrive during the start.
        await host.start()
    await cluster.until((host.data_dir / "raft/log-lost").exists)
    host.kill()
    cluster.crashes.clear()
    await cluster.run("cluster transfer node2")
    with pytest.raises(BlixardError, match="cluster token create --replace"):
        await host.start()
    host.kill()


async def test_vms_return_to_a_replaced_drive(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster)
    nodes = {"rep": "node2", "web": "node2", "plain": "node2", "other": "node1"}
    for name, node in nodes.items():
        await add_vm(cluster, name, node)
    data = {name: write(cluster, name, "first") for name in nodes}
    for name in ("rep", "other"):
        await replicate(cluster, name)
    await cluster.run("vm snapshot create web before")
    await cluster.run("vm backup create web")
    await cluster.run("volume create spare --size 1MiB --pool fast --node node2")
    await cluster["node2"].power_off()
    shutil.rmtree(drive(cluster, "node2"))
    await cluster.bring_back("node2")

    problem = await cluster.problem("pool_empty", "pool/fast", "accept-empty fast --node node2")
    assert await problem_kinds(cluster, "pool/fast") == ["pool_empty"]
    assert "pool accept-empty" in await cluster.run("vm backup restore web --replace", code=1)
    assert "name the node" in await cluster.run("pool accept-empty fast", code=None)
    assert "is not empty" in await cluster.run("pool accept-empty fast --node node1")
    output = await cluster.run_advice(problem)
    assert "VMs with lost disks: plain, rep, web" in output
    assert "not available" not in output
    await cluster.until_cleared(problem)
    await cluster.problem("volume_lost", "volume/spare")
    # After the boot, the node first tries to start its guests.
    await cluster.until(lambda: all(cluster.vm(name).state == "failed" for name in ("rep", "web")))
    for name in ("rep", "web"):
        await cluster.follow("vm_disk_lost", f"vm/{name}")
        await cluster.run(f"vm start {name}")
        await assert_runs_with(cluster, name, data[name])
    await cluster.run("vm recreate-disk plain --volume plain-data")
    await cluster.until(lambda: cluster.vm("plain").state == "failed")  # for the lost root disk
    await cluster.run("vm recreate-disk plain")
    await cluster.run("vm start plain")
    await cluster.run("volume delete spare")
    for name in ("rep", "other"):
        await replicate(cluster, name)
    files(cluster, "other")[0].unlink()
    await cluster.run("vm recover other")
    await assert_runs_with(cluster, "other", data["other"])


async def test_recreated_export_is_accepted_for_all_nodes(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await add_pool(cluster, "--shared")
    await add_vm(cluster, "web", "node2")
    data = write(cluster, "web", "first")
    await cluster.run("vm backup create web")
    await cluster.run("vm stop web")
    export = cluster.root / "fast"
    shutil.rmtree(export)
    await cluster.problem("pool_unavailable", "pool/fast")
    assert "mounted and empty" in await cluster.run("pool accept-empty fast", code=1)
    export.mkdir()
    await cluster.problem("pool_empty", "pool/fast", "'blixard pool accept-empty fast'")
    assert await changes(cluster, "pool_accept_empty", name="fast") == [True, True, False]
    await cluster.follow("vm_disk_lost", "vm/web", "restore web --replace")
    await cluster.run("vm start web")
    await cluster.run("vm migrate web --to node1")
    await assert_runs_with(cluster, "web", data)


async def test_mistaken_acceptance_loses_nothing(cluster: OperatedCluster) -> None:
    await add_pool(cluster)
    await add_vm(cluster, "web")
    data, directory = write(cluster, "web", "first"), drive(cluster, "node1")
    await cluster.run("vm backup create web")
    await cluster.run("vm stop web")
    unmounted = directory.rename(cluster.root / "unmounted")
    await cluster.follow("pool_empty", "pool/fast")
    lost = await cluster.problem("vm_disk_lost", "vm/web")
    await cluster["node1"].stop()
    roll_back(directory, unmounted)
    await cluster["node1"].start()
    await cluster.until(lambda: is_empty(cluster))
    problem, content = await cluster.problem("pool_empty", "pool/fast"), "VM web, volume web-data"
    assert "former drive" in problem.summary and content in problem.detail
    assert "mount it" not in problem.remedy
    output = await cluster.run_advice(problem)
    assert f"former storage, with the disks of {content}" in output and "lost" not in output
    await cluster.until_cleared(lost)
    await cluster.run("vm start web")
    await assert_runs_with(cluster, "web", data)


async def test_former_drive_is_noticed_without_a_restart(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A volume must not depend on a retry to notice that its pool is back.
    monkeypatch.setattr("blixard.reconcile.volumes.loop.RETRY_SECONDS", (3600.0,))
    await add_pool(cluster)
    await add_vm(cluster, "web")
    await cluster.run("volume create spare --size 1MiB --pool fast --node node1")
    await cluster.run("vm backup create web")
    data, directory = write(cluster, "web", "newest"), drive(cluster, "node1")
    former_uuid = cluster.state.volumes["web-data"].uuid
    await cluster.run("vm stop web")
    unmounted = directory.rename(cluster.root / "unmounted")
    await cluster.follow("pool_empty", "pool/fast")
    await cluster.run("cluster recovery restore-vms --node node1")
    await cluster.run("vm start web")
    write(cluster, "web", "on the new drive")
    await cluster.run("vm backup create web")
    await cluster.run("vm stop web")
    roll_back(directory, unmounted)

    await cluster.until(lambda: is_empty(cluster))
    output = await cluster.run_advice(await cluster.problem("pool_empty", "pool/fast"))
    assert "disks of volume spare, VM web\n" in output and "lost volumes: web-data" in output
    await cluster.until(lambda: not cluster.state.volumes["spare"].report.lost)
    await cluster.problem("vm_disk_lost", "vm/web")
    await cluster.problem("orphaned_disks", "pool/fast")
    entries = (await cluster.client.unused_data(node="node1")).entries
    (orphan,) = (entry for entry in entries if entry.uuid == former_uuid)
    await cluster.run(f"unused adopt {orphan.id} --node node1 --name web-data")
    await cluster.problem("vm_rolled_back", "vm/web")
    await cluster.run("vm recover web --keep-disks")
    await cluster.run("vm start web")
    await assert_runs_with(cluster, "web", data)


async def test_copy_that_is_gone_does_not_block_a_restore(cluster: OperatedCluster) -> None:
    """All nodes have the pool's path, so node1 sees the directory of node2."""
    await cluster.add_hosts("node2", "node3")
    await add_pool(cluster)
    await add_vm(cluster, "web", "node2")
    data, directory = write(cluster, "web", "first"), drive(cluster, "node2")
    await cluster.run("vm backup create web")
    await cluster.run("vm stop web")
    await cluster.lose("node2")
    assert "other_node" in await cluster.run("unused list --node node1 -o json")
    shutil.rmtree(directory)
    await cluster.bring_back("node2")
    await cluster.follow("pool_empty", "pool/fast")
    await cluster.run("cluster recovery restore-vms --node node2")
    await cluster.run("vm start web")
    await assert_runs_with(cluster, "web", data)


def is_empty(cluster: OperatedCluster) -> bool:
    return bool(cluster.state.pools["fast"].reports["node1"].is_empty)
