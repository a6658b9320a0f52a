"""Failover between real daemons, with the CLI and the Ansible module."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.standby import Protect
from blixard.model.vm import Vm, VmState, WaitCondition
from blixard.services.base.ports import GuestPorts
from tests.collection.modules.conftest import result_of
from tests.daemon.cluster.test_liveness import FAST_FAILURE_DETECTION
from tests.daemon.migration.test_migration import MIB, command, root
from tests.daemon.replication.test_replication import create_replicated_vm, until
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.operated import OperatedCluster
from tests.support.programs.daemon import scratch_directory

__all__ = ["root"]
pytestmark = pytest.mark.slow
EVERY_SECOND = Protect(copies=1, every_seconds=1)
KILL_AT_STEP = """
import os, pathlib, re, signal, threading
counting = threading.RLock()
steps = pathlib.Path({steps!r})
def counted(work):
    def step(*arguments, **more):
        mine = steps.with_suffix(f".{{os.getpid()}}")
        with counting:
            if re.search("/standby/|/vms/", str(arguments)) and mine.exists():
                left = int(mine.read_text())
                mine.write_text(str(left - 1))
                if not left:
                    mine.unlink()
                    os.kill(os.getpid(), signal.SIGKILL)
        return work(*arguments, **more)
    return step
for name in ("rename", "replace", "unlink", "mkdir"):
    setattr(os, name, counted(getattr(os, name)))
"""
"""Kills the daemon before the nth directory operation on a VM's or replica's files."""


async def write_and_replicate(
    client: AsyncClient, disk: Path, data: bytes
) -> tuple[Vm, dict[int, bytes]]:
    """Write to the disk and wait for replication. Return the VM and the disk's blocks."""
    content.write(disk, 2 * MIB, data)
    now_ms = (await client.health()).now_ms
    vm = await until(client, lambda seen: seen.taken_at_ms > now_ms)
    return vm, content.DiskContent(disk).blocks()


async def test_failover_after_disk_loss_needs_no_fencing_confirmation(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    power_off, powered_off = GuestPorts.power_off, []

    async def too_slow_at_first(guests: GuestPorts, uuid: str) -> None:
        powered_off.append(uuid)
        if len(powered_off) == 1:
            raise BlixardError(Code.DEADLINE_EXCEEDED, "the call has taken too long")
        await power_off(guests, uuid)

    monkeypatch.setattr(GuestPorts, "power_off", too_slow_at_first)
    endpoint = f"unix://{root}/node2/api.sock"
    run_cli = partial(asyncio.to_thread, command, endpoint, "vm")
    task = partial(result_of, "vm_recover", endpoint=endpoint, name="web1", from_node="node1")
    async with AsyncClient(endpoint) as client:
        vm = await create_replicated_vm(client, root, "node1", EVERY_SECOND)
        old, new = (Layout(root / name / "data").vm(vm.uuid).disk for name in ("node1", "node2"))
        vm, blocks = await write_and_replicate(client, old, b"before")
        with pytest.raises(BlixardError, match="node1 is reachable and has the disks"):
            await client.recover_vm("web1", host_is_off=True)
        with pytest.raises(BlixardError) as caught:
            await client.recover_vm("web1", from_node="node9")
        assert (caught.value.code, caught.value.field) == (Code.NOT_FOUND, "from_node")

        await client.transfer_leadership("node2")
        old.unlink()
        planned = await asyncio.to_thread(task, check=True)
        assert planned["msg"].startswith("web1 would fail over to node2, from a replica that is ")
        assert (await client.vm("web1")).node == "node1"
        assert not powered_off, "a dry run powers off no guest"
        result = await run_cli("recover", "web1")
        assert result.stdout.startswith("web1 is running on node2, from its replica of 20"), (
            result.stderr
        )
        assert result.stdout.endswith(" old: later writes on node1 are lost\n")
        assert "node1 has lost the root disk" in result.stderr
        assert content.DiskContent(new).blocks() == blocks

        assert not (await asyncio.to_thread(task))["changed"]
        for node in ("", "node2"):
            assert not (await client.recover_vm("web1", node, host_is_off=True)).changed
        await client.delete_vm("web1", force=True)
        await client.wait_vm("web1", [WaitCondition.ABSENT])


async def test_damaged_disk_is_reported_and_allows_failover(new_cluster: OperatedCluster) -> None:
    await new_cluster.start_voters(2)
    root, endpoint = new_cluster.root, new_cluster["node2"].endpoint
    run_cli = partial(new_cluster.command, node="node2")
    async with AsyncClient(endpoint) as client:
        vm = await create_replicated_vm(client, root, "node1", EVERY_SECOND)
        old, new = (Layout(root / name / "data").vm(vm.uuid).disk for name in ("node1", "node2"))
        vm, blocks = await write_and_replicate(client, old, b"before")
        await client.stop_vm("web1", force=True)
        await client.wait_vm("web1", [WaitCondition.STOPPED])
        with old.open("r+b") as file:
            file.write(bytes(4))
        await client.start_vm("web1")
        with pytest.raises(BlixardError, match="the root disk has a damaged header"):
            await client.wait_vm("web1", [WaitCondition.RUNNING])
        assert "failed (disk damaged)" in (await run_cli("vm", "list")).stdout
        found = (await run_cli("doctor", "--no-probe")).stdout
        assert "damaged header  -> fail over to the replica with 'blixard vm recover web1'" in found

        result = await run_cli("vm", "recover", "web1")
        assert result.stdout.startswith("web1 is running on node2"), result.stderr
        assert content.DiskContent(new).blocks() == blocks
        assert not (await client.vm("web1")).status.disk_damage
        await client.delete_vm("web1", force=True)
        await client.wait_vm("web1", [WaitCondition.ABSENT])


@pytest.mark.long
async def test_dead_host_needs_fencing_and_keeps_its_old_disk() -> None:
    with scratch_directory() as root:
        async with Cluster(root, prelude=FAST_FAILURE_DETECTION) as cluster:
            run_cli = partial(asyncio.to_thread, command, cluster.endpoint("n2"))
            async with AsyncClient(cluster.endpoint("n2")) as client:
                vm = await create_replicated_vm(
                    client, root, "n1", Protect(copies=2, every_seconds=1)
                )
                await write_and_replicate(
                    client, Layout(cluster.daemons["n1"].data_dir).vm(vm.uuid).disk, b"a"
                )
                await until(client, lambda seen: not seen.late)
                await cluster.kill("n1")
                refused = await run_cli("vm", "recover", "web1")
                assert (refused.returncode, "--host-is-off confirms" in refused.stderr) == (1, True)
                result = await run_cli("vm", "recover", "web1", "--node", "n3", "--host-is-off")
                assert result.stdout.startswith("web1 is running on n3, "), result.stderr
                assert "host_is_off=n1" in (await run_cli("audit", "list", "-o", "json")).stdout

                await cluster.start_member("n1")
                while not (old := (await client.old_disks())[0]).paths:
                    await asyncio.sleep(0.1)  # the list is polled
                assert old.paths[0] in (await run_cli("vm", "old-disk", "list")).stdout
                assert "blixard vm old-disk list" in (await run_cli("status")).stdout
                deleted = await run_cli("vm", "old-disk", "delete", old.id, "--yes")
                assert deleted.stdout == f"old disk {old.id} is deleted\n"
                assert not Path(old.paths[0]).parent.exists()

                await cluster.kill("n3")
                refused = await run_cli("cluster", "remove", "n3", "--yes")
                assert "these VMs would fail over to their replicas" in refused.stderr
                removed = await run_cli(
                    "cluster", "remove", "n3", "--data-lost", "--yes", "-o", "json"
                )
                assert json.loads(removed.stdout)["kept"] == ["web1"]
                await client.wait_vm("web1", [WaitCondition.STOPPED])


@pytest.mark.long
@pytest.mark.timeout(1200)  # each step restarts a daemon
async def test_failover_resumes_after_the_replica_node_is_killed_at_any_step() -> None:
    with scratch_directory() as root:
        steps = root / "steps"
        prelude = KILL_AT_STEP.format(steps=str(steps))
        async with (
            Cluster(root, prelude=prelude) as cluster,
            AsyncClient(list(cluster.endpoints.values())) as client,
        ):
            vm = await create_replicated_vm(client, root, "n1", EVERY_SECOND)

            def disk() -> Path:
                return Layout(cluster.daemons[vm.node].data_dir).vm(vm.uuid).disk

            for number in range(100):
                vm, blocks = await write_and_replicate(client, disk(), bytes([number + 1]) * MIB)
                disk().unlink()
                replica_node = vm.status.protection.copies[0].node
                countdown = steps.with_suffix(f".{cluster.daemons[replica_node].pid}")
                steps.write_text(str(number))
                steps.rename(countdown)
                async with asyncio.TaskGroup() as group:
                    recovering = group.create_task(_fail_over(client, vm.node))
                    while countdown.exists() and not recovering.done():
                        await asyncio.wait({recovering}, timeout=0.1)
                    if killed := not countdown.exists():
                        await cluster.kill(replica_node)
                        await cluster.start_member(replica_node)
                vm = recovering.result()
                assert content.DiskContent(disk()).blocks() == blocks, f"at step {number}"
                if not killed:
                    countdown.unlink()
                    break
            assert 3 < number < 99


async def _fail_over(client: AsyncClient, node: str) -> Vm:
    await client.recover_vm("web1", from_node=node)
    while (vm := await client.vm("web1")).status.state is not VmState.RUNNING:
        assert vm.status.state is not VmState.FAILED, vm.status.message
        await asyncio.sleep(0.1)  # wait_vm would fail if the replica node is down for long
    return vm
