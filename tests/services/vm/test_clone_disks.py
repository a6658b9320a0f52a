"""Clones of running VMs, of snapshots, and of VMs with volumes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain, ProgressCallback
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts, QuotaRecord
from blixard.model.replicated import commands as c
from blixard.model.requests import policies as g
from blixard.model.vm import DesiredState, DiskSpec, Power, VmSpec, VmState, WaitCondition
from blixard.model.volume import VolumeState
from blixard.scheduler.vm.clones import cloned_volume_name
from blixard.state.migration.operations import migration_blocker
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
DISKS = (
    DiskSpec(volume="web1-data", size_mib=4),
    DiskSpec(volume="docs", size_mib=2, read_only=True),
)


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


def files(node: InProcessNode, name: str) -> list[Path]:
    vm, volumes = node.vm(name), node.state.volumes
    own = [node.root / "volumes" / f"{volumes[disk.volume].uuid}.qcow2" for disk in vm.spec.disks]
    return [node.root / "vms" / vm.uuid / "root.qcow2", *own]


def write(node: InProcessNode, text: str) -> None:
    for path in files(node, "web1")[:2]:
        with path.open("a") as file:
            file.write(text)


def disk_contents(node: InProcessNode, name: str) -> list[str]:
    return [path.read_text() for path in files(node, name)]


async def clone(node: InProcessNode, name: str = "web2", **overrides: Any) -> r.VmReply:
    request = r.CloneVmRequest(name="web1", spec=VmSpec(name=name), **overrides)
    reply: r.VmReply = await node.call("VmService/CloneVm", request)
    return reply


async def snapshot(node: InProcessNode) -> None:
    await node.call(
        "VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest(name="web1", snapshot="s1")
    )
    await node.call(
        "VmService/WaitVmSnapshot",
        r.WaitVmSnapshotRequest(name="web1", snapshot="s1", timeout_seconds=60),
    )


def ready(node: InProcessNode) -> bool:
    return all(volume.state is VolumeState.READY for volume in node.state.volumes.values())


@pytest.fixture
async def web1(node: InProcessNode) -> InProcessNode:
    await node.apply(image="tiny", state=DesiredState.STARTED, disks=DISKS)
    await node.wait("web1", W.RUNNING)
    await node.until(lambda: ready(node))
    write(node, "first\n")
    return node


class Gate:
    """Blocks the backend's disk copies until `opened` is set. `entered` signals a copy."""

    def __init__(self, node: InProcessNode) -> None:
        self.entered, self.opened = asyncio.Event(), asyncio.Event()
        self._copy = node.backend.clone_disks
        node.backend.clone_disks = self._wait  # type: ignore[method-assign]

    async def _wait(
        self, domain: Domain, original: CloneSource, on_progress: ProgressCallback
    ) -> bool:
        self.entered.set()
        while not self.opened.is_set():
            if not await on_progress(5, 10):
                return False
            await asyncio.sleep(0.005)
        return await self._copy(domain, original, on_progress)


async def test_running_vm_is_cloned_with_its_volumes(web1: InProcessNode) -> None:
    before = web1.vm("web1")
    reply = await clone(web1, power=Power.RUNNING)
    await web1.wait("web2", W.RUNNING)
    await web1.until(lambda: ready(web1))
    assert reply.warnings == ()
    assert web1.vm("web2").spec.disks == (
        replace(DISKS[0], volume="web2-data"),
        replace(DISKS[1], volume="docs-web2"),
    )
    assert disk_contents(web1, "web2") == disk_contents(web1, "web1")
    assert not set(files(web1, "web2")) & set(files(web1, "web1"))
    assert (web1.vm("web1"), web1.vm("web2").cloning) == (before, UNSET)


async def test_apply_clones_a_snapshot_once(web1: InProcessNode) -> None:
    await snapshot(web1)
    at_snapshot = disk_contents(web1, "web1")
    write(web1, "later\n")
    options = {"clone_of": "web1", "from_snapshot": "s1", "disks": (DiskSpec(volume="web2-data"),)}
    reply = await web1.apply("web2", **options)
    await web1.wait("web2", W.DEFINED)
    assert reply.actions == ("clone", "copy volume web1-data to web2-data")
    assert "crash-consistent" in reply.warnings[0]
    assert disk_contents(web1, "web2") == at_snapshot[:2]
    assert not web1.vm("web2").kept_snapshots
    assert not (await web1.apply("web2", **options)).changed
    error = await refusal(clone(web1, "web3", from_snapshot="s2"))
    assert (error.code, error.field) == (Code.NOT_FOUND, "from_snapshot")
    assert "snapshots: s1" in error.message
    error = await refusal(web1.apply("web3", image="tiny", from_snapshot="s1"))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "from_snapshot")


async def test_source_disks_are_locked_during_the_copy_but_its_guest_can_restart(
    web1: InProcessNode,
) -> None:
    await snapshot(web1)
    gate = Gate(web1)
    await clone(web1, from_snapshot="s1")
    await gate.entered.wait()
    named = {"name": "web1", "snapshot": "s1"}
    calls: list[Callable[[], Awaitable[object]]] = [
        lambda: web1.call("VmService/RevertVmSnapshot", r.RevertVmSnapshotRequest(**named)),
        lambda: web1.call("VmService/DeleteVmSnapshot", r.DeleteVmSnapshotRequest(**named)),
        lambda: web1.call("VmService/DeleteVm", r.DeleteVmRequest(name="web1", force=True)),
        lambda: web1.call(
            "VolumeService/ResizeVolume", r.ResizeVolumeRequest(name="docs", size_mib=9)
        ),
        lambda: web1.apply(disk_mib=99),
        lambda: web1.apply(disks=(replace(DISKS[0], size_mib=9), DISKS[1])),
    ]
    for call in calls:
        assert "is being copied for web2" in (await refusal(call())).message
    two_nodes = replace(web1.state, nodes=web1.state.nodes.insert("n2", web1.state.nodes["n1"]))
    assert "is being copied for web2" in migration_blocker(two_nodes, web1.vm("web1"), "n2")
    error = await refusal(web1.apply("web2", disks=(), update_mask=("disks",)))
    assert "not copied yet" in error.message
    await web1.apply(state=DesiredState.RESTARTED, force=True)
    await web1.wait("web1", W.RUNNING)
    assert not any(path.exists() for path in files(web1, "web2")), "no empty volume is created"
    gate.opened.set()
    await web1.wait("web2", W.DEFINED)
    await calls[0]()


async def test_clone_is_refused_during_a_revert(web1: InProcessNode) -> None:
    await snapshot(web1)
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    web1.fail = lambda operation, _: unavailable if operation == "revert_note" else None
    await web1.call(
        "VmService/RevertVmSnapshot", r.RevertVmSnapshotRequest(name="web1", snapshot="s1")
    )
    assert "is being reverted" in (await refusal(clone(web1))).message


async def test_deleting_an_unfinished_clone_deletes_its_volumes(web1: InProcessNode) -> None:
    gate = Gate(web1)
    await clone(web1)
    await gate.entered.wait()
    await web1.apply("web2", state=DesiredState.ABSENT)
    await web1.until(lambda: set(web1.state.volumes) == {"web1-data", "docs"})
    left = {path for path in (web1.root / "volumes").iterdir() if path.suffix != ".age"}
    assert left == set(files(web1, "web1")[1:])


async def test_interrupted_copy_restarts_for_all_disks(web1: InProcessNode) -> None:
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    web1.fail = lambda name, _: (
        unavailable if name == "clone_disks:write" and web1.calls[name] > 1 else None
    )
    await clone(web1)
    await web1.wait_called("clone_disks:write", 2)
    await web1.node.consensus.snapshot()
    await web1.stop()
    write(web1, "later\n")
    web1.fail = lambda operation, uuid: None
    await web1.start()
    await web1.wait("web2", W.DEFINED)
    assert disk_contents(web1, "web2") == disk_contents(web1, "web1")


async def test_full_disk_fails_the_clone_and_frees_its_source(web1: InProcessNode) -> None:
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")
    web1.fail = lambda operation, _: full if operation == "clone_disks:write" else None
    await clone(web1)
    await web1.until(lambda: web1.vm("web2").state is VmState.FAILED)
    web1.fail = lambda operation, uuid: None
    await web1.apply(disks=DISKS[:1])
    await web1.apply("web2", state=DesiredState.STARTED)
    await web1.until(lambda: "no longer has volume docs" in web1.vm("web2").report.message)


async def test_quotas_and_policies_count_the_volumes(web1: InProcessNode) -> None:
    root = web1.vm("web1").spec.disk_mib
    limits = Amounts(disk_mib=2 * root + 6 + 5)
    await web1.propose(c.PutQuota(quota=QuotaRecord(tenant="default", limits=limits)))
    error = await refusal(clone(web1))
    assert error.code is Code.RESOURCE_EXHAUSTED
    assert f"{root + 6} more requested" in error.message
    await web1.propose(c.DropQuota(tenant="default"))
    for text in (
        'forbid (principal, action, resource == Volume::"docs");',
        'forbid (principal, action == Action::"VolumeService/CreateVolume", resource);',
    ):
        await web1.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="p", text=text))
        assert (await refusal(clone(web1))).code is Code.PERMISSION_DENIED
    await clone(web1, update_mask=("disks",))
    await web1.wait("web2", W.DEFINED)
    assert web1.vm("web2").spec.disks == ()


async def test_used_or_overlong_volume_names_are_refused(web1: InProcessNode) -> None:
    await web1.call(
        "VolumeService/CreateVolume", r.CreateVolumeRequest(name="web2-data", size_mib=1)
    )
    error = await refusal(clone(web1))
    assert (error.code, error.field) == (Code.ALREADY_EXISTS, "spec.disks")
    error = await refusal(clone(web1, "w" * 62))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "spec.name")
    assert "shorter name" in error.message
    names = ("web1", "web1-db", "web10", "db-web1")
    assert [cloned_volume_name(name, "web1", "x") for name in names] == [
        "x",
        "x-db",
        "web10-x",
        "db-x",
    ]


async def test_stop_is_recorded_if_the_guest_had_already_powered_off(web1: InProcessNode) -> None:
    await web1.backend.force_off_externally(web1.vm("web1").uuid)
    await web1.wait("web1", W.STOPPED)
    assert web1.vm("web1").power is Power.RUNNING
    dry = await web1.apply(state=DesiredState.STOPPED, dry_run=True)
    assert dry.actions == ("stop",)
    assert "state: started" in dry.before
    assert "state: stopped" in dry.after
    reply = await web1.call("VmService/StopVm", r.StopVmRequest(name="web1"))
    assert reply.vm.power is Power.STOPPED
    await web1.wait("web1", W.STOPPED)
    assert not (await web1.apply(state=DesiredState.STOPPED)).changed
