"""VMs are recovered among real daemons, by the command and by the module."""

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
from tests.daemon.cluster.test_liveness import SOON
from tests.daemon.migration.test_migration import MIB, command, root
from tests.daemon.replication.test_replication import made, until
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory

__all__ = ["root"]
pytestmark = pytest.mark.slow
EVERY_SECOND = Protect(copies=1, every_seconds=1)
ENDS_AT_A_STEP = """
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
"""A daemon is killed before it changes a name among a VM's files, once it has done so often."""


async def copied(client: AsyncClient, disk: Path, data: bytes) -> tuple[Vm, dict[int, bytes]]:
    """The VM once its copy has what is written now, and its disk."""
    content.write(disk, 2 * MIB, data)
    now_ms = (await client.health()).now_ms
    vm = await until(client, lambda seen: seen.taken_at_ms > now_ms)
    return vm, content.DiskContent(disk).blocks()


async def test_a_host_that_has_lost_the_disk_needs_no_word(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    power_off, ended = GuestPorts.power_off, []

    async def too_slow_at_first(guests: GuestPorts, uuid: str) -> None:
        ended.append(uuid)
        if len(ended) == 1:
            raise BlixardError(Code.DEADLINE_EXCEEDED, "the call has taken too long")
        await power_off(guests, uuid)

    monkeypatch.setattr(GuestPorts, "power_off", too_slow_at_first)
    endpoint = f"unix://{root}/node2/api.sock"
    typed = partial(asyncio.to_thread, command, endpoint, "vm")
    task = partial(result_of, "vm_recover", endpoint=endpoint, name="web1", from_node="node1")
    async with AsyncClient(endpoint) as client:
        vm = await made(client, root, "node1", EVERY_SECOND)
        old, new = (Layout(root / name / "data").vm(vm.uuid).disk for name in ("node1", "node2"))
        vm, blocks = await copied(client, old, b"before")
        with pytest.raises(BlixardError, match="node1 answers, and has the disks"):
            await client.recover_vm("web1", host_is_off=True)
        with pytest.raises(BlixardError) as caught:
            await client.recover_vm("web1", from_node="node9")
        assert (caught.value.code, caught.value.field) == (Code.NOT_FOUND, "from_node")

        await client.transfer_leadership("node2")
        old.unlink()
        planned = await asyncio.to_thread(task, check=True)
        assert planned["msg"].startswith("web1 would be recovered on node2, from a copy that is ")
        assert (await client.vm("web1")).node == "node1"
        assert not ended, "a dry run ends no guest"
        done = await typed("recover", "web1")
        assert done.stdout.startswith("web1 is running on node2, from its copy of 20"), done.stderr
        assert done.stdout.endswith(" old: what it wrote on node1 after that is lost\n")
        assert "node1 has lost the root disk" in done.stderr
        assert content.DiskContent(new).blocks() == blocks

        assert not (await asyncio.to_thread(task))["changed"]
        for node in ("", "node2"):
            assert not (await client.recover_vm("web1", node, host_is_off=True)).changed
        await client.delete_vm("web1", force=True)
        await client.wait_vm("web1", [WaitCondition.ABSENT])


async def test_a_damaged_disk_is_shown_and_is_a_reason_to_recover(root: Path) -> None:
    endpoint = f"unix://{root}/node2/api.sock"
    typed = partial(asyncio.to_thread, command, endpoint)
    async with AsyncClient(endpoint) as client:
        vm = await made(client, root, "node1", EVERY_SECOND)
        old, new = (Layout(root / name / "data").vm(vm.uuid).disk for name in ("node1", "node2"))
        vm, blocks = await copied(client, old, b"before")
        await client.stop_vm("web1", force=True)
        await client.wait_vm("web1", [WaitCondition.STOPPED])
        with old.open("r+b") as file:
            file.write(bytes(4))
        await client.start_vm("web1")
        with pytest.raises(BlixardError, match="the root disk has a damaged header"):
            await client.wait_vm("web1", [WaitCondition.RUNNING])
        assert "failed (disk damaged)" in (await typed("vm", "list")).stdout
        found = (await typed("doctor", "--no-probe")).stdout
        assert "damaged header  -> blixard vm recover web1" in found

        done = await typed("vm", "recover", "web1")
        assert done.stdout.startswith("web1 is running on node2"), done.stderr
        assert content.DiskContent(new).blocks() == blocks
        assert not (await client.vm("web1")).status.disk_damage
        await client.delete_vm("web1", force=True)
        await client.wait_vm("web1", [WaitCondition.ABSENT])


@pytest.mark.long
async def test_a_dead_host_takes_a_word_and_keeps_the_disk_when_it_is_back() -> None:
    with scratch_directory() as root:
        async with Cluster(root, prelude=SOON) as cluster:
            typed = partial(asyncio.to_thread, command, cluster.endpoint("n2"))
            async with AsyncClient(cluster.endpoint("n2")) as client:
                vm = await made(client, root, "n1", Protect(copies=2, every_seconds=1))
                await copied(client, Layout(cluster.daemons["n1"].data_dir).vm(vm.uuid).disk, b"a")
                await until(client, lambda seen: not seen.late)
                await cluster.kill("n1")
                refused = await typed("vm", "recover", "web1")
                assert (refused.returncode, "--host-is-off says so" in refused.stderr) == (1, True)
                done = await typed("vm", "recover", "web1", "--node", "n3", "--host-is-off")
                assert done.stdout.startswith("web1 is running on n3, "), done.stderr
                assert "host_is_off=n1" in (await typed("audit", "list", "-o", "json")).stdout

                await cluster.start_member("n1")
                while not (old := (await client.old_disks())[0]).paths:
                    await asyncio.sleep(0.1)  # a list is asked for, not sent
                assert old.paths[0] in (await typed("vm", "old-disk", "list")).stdout
                assert "blixard vm old-disk list" in (await typed("status")).stdout
                deleted = await typed("vm", "old-disk", "delete", old.id, "--yes")
                assert deleted.stdout == f"old disk {old.id} is deleted\n"
                assert not Path(old.paths[0]).parent.exists()

                await cluster.kill("n3")
                refused = await typed("cluster", "remove", "n3", "--yes")
                assert "these VMs would stay" in refused.stderr
                removed = await typed(
                    "cluster", "remove", "n3", "--data-lost", "--yes", "-o", "json"
                )
                assert json.loads(removed.stdout)["kept"] == ["web1"]
                await client.wait_vm("web1", [WaitCondition.STOPPED])


@pytest.mark.long
@pytest.mark.timeout(1200)  # a daemon starts anew for each step
async def test_a_holder_that_is_killed_at_any_step_goes_on_with_the_same_copy() -> None:
    with scratch_directory() as root:
        steps = root / "steps"
        prelude = ENDS_AT_A_STEP.format(steps=str(steps))
        async with (
            Cluster(root, prelude=prelude) as cluster,
            AsyncClient(list(cluster.endpoints.values())) as client,
        ):
            vm = await made(client, root, "n1", EVERY_SECOND)

            def disk() -> Path:
                return Layout(cluster.daemons[vm.node].data_dir).vm(vm.uuid).disk

            for number in range(100):
                vm, blocks = await copied(client, disk(), bytes([number + 1]) * MIB)
                disk().unlink()
                holder = vm.status.protection.copies[0].node
                left = steps.with_suffix(f".{cluster.daemons[holder].pid}")
                steps.write_text(str(number))
                steps.rename(left)
                async with asyncio.TaskGroup() as group:
                    recovering = group.create_task(_recovered(client, vm.node))
                    while left.exists() and not recovering.done():
                        await asyncio.wait({recovering}, timeout=0.1)
                    if killed := not left.exists():
                        await cluster.kill(holder)
                        await cluster.start_member(holder)
                vm = recovering.result()
                assert content.DiskContent(disk()).blocks() == blocks, f"at step {number}"
                if not killed:
                    left.unlink()
                    break
            assert 3 < number < 99


async def _recovered(client: AsyncClient, node: str) -> Vm:
    await client.recover_vm("web1", from_node=node)
    while (vm := await client.vm("web1")).status.state is not VmState.RUNNING:
        assert vm.status.state is not VmState.FAILED, vm.status.message
        await asyncio.sleep(0.1)  # a wait would end where the holder is away for long
    return vm
