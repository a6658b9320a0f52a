"""Implements CheckVmDisks, with which a failover asks a node about the files of a VM."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.disks.old_disks import kept_path
from blixard.hypervisor.host.layout import VmFiles, is_file
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.model.volume import MIB
from blixard.scheduler.replication.old_disk_return import require_old_disk
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.views.disk_damage import describe_disk_damage
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import disks_of
from blixard.state.replication.old_disk_contents import disk_pools

DISK_CHECK_TIMEOUT_SECONDS = 45.0
"""How long a node may take to check a VM's disks and power off its guest."""


async def lost_disks(node_ctx: NodeContext, vm: VmRecord, *, power_off: bool = False) -> str:
    """Return the disk loss that the VM's node reports, or ''.

    :param power_off: power the guest off if a disk is lost.
    :raises BlixardError: UNAVAILABLE if the node is unreachable.
    """
    request = r.CheckVmDisksRequest(name=vm.name, revision=vm.revision, end_guest=power_off)
    return await request_disk_check(node_ctx, vm.node, request)


async def request_disk_check(
    node_ctx: NodeContext, node: str, request: r.CheckVmDisksRequest
) -> str:
    """Run a check on a node, and return the loss that the node reports, or ''.

    :raises BlixardError: UNAVAILABLE if the node is unreachable.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(DISK_CHECK_TIMEOUT_SECONDS):
            if node == node_ctx.node:
                return (await _check_local_disks(node_ctx, request)).lost
            while not unreachable_reason(node_ctx.state, node):
                try:
                    reply = await node_ctx.call_peer(node, request)
                except BlixardError as error:  # stopping a guest can outlast one call's deadline
                    if error.code is not Code.DEADLINE_EXCEEDED:
                        raise
                else:
                    assert isinstance(reply, r.CheckVmDisksReply)
                    return reply.lost
    raise BlixardError(Code.UNAVAILABLE, f"node {node} did not respond", retry_after=1.0)


async def check_vm_disks(ctx: CallContext, request: r.CheckVmDisksRequest) -> r.CheckVmDisksReply:
    """Report whether a local VM has lost a disk. Called by the node that runs the failover."""
    return await _check_local_disks(ctx.node_ctx, request)


async def _check_local_disks(
    node_ctx: NodeContext, request: r.CheckVmDisksRequest
) -> r.CheckVmDisksReply:
    """Check a local VM's disks. If a disk is lost and `end_guest` is set, power the guest off.

    A guest keeps running after its disk file is removed, so it must be powered off before the
    failover. Once it is off, it cannot start again on this node, because the file is missing.
    """
    await node_ctx.consensus.read_index()
    vm = node_ctx.vm(request.name)
    if request.old_disk:
        return r.CheckVmDisksReply(lost=await _old_disk_problem(node_ctx, vm, request.old_disk))
    if vm.node != node_ctx.node or vm.revision != request.revision:
        raise BlixardError(
            Code.CONFLICT,
            f"VM {vm.name} changed during the failover request: check its status and try again",
        )
    if request.confirm_off:
        if vm.power is not Power.STOPPED:
            raise BlixardError(Code.CONFLICT, f"VM {vm.name} has not been asked to stop")
        await node_ctx.guest_ports().power_off(vm.uuid)
        return r.CheckVmDisksReply()
    # If an earlier failover to this node has not completed, no guest has run here, so there is
    # nothing to power off. The disks count as lost only if that failover has failed.
    if vm.recovering:
        failed = vm.report.state is VmState.FAILED
        return r.CheckVmDisksReply(lost=f"on {vm.node}, {vm.report.message}" if failed else "")
    find_missing = partial(_missing_disks, dict(_disk_files(node_ctx, vm)))
    if (missing := await in_thread(find_missing)) and request.end_guest:
        await node_ctx.guest_ports().power_off(vm.uuid)
        # The VM's control loop may have been creating the missing file. `power_off` has waited for
        # the loop's current step, so check again.
        missing = await in_thread(find_missing)
    if not missing:
        return r.CheckVmDisksReply(
            lost=await describe_disk_damage(node_ctx, vm, power_off=request.end_guest)
        )
    return r.CheckVmDisksReply(lost=f"{vm.node} has lost {', '.join(missing)}")


async def _old_disk_problem(node_ctx: NodeContext, vm: VmRecord, key: str) -> str:
    """Return why the files of a local old disk cannot become the VM's disks, or ''."""
    state, backend = node_ctx.state, node_ctx.hypervisor()
    old_disk = require_old_disk(state, vm, key)
    pools, sha256 = disk_pools(state, old_disk), (old_disk.origin or vm).image_sha256
    if await in_thread(VmFiles(node_ctx.files.old_disk_directories(key)[0]).overlays):
        return f"old disk {key} still has the overlays of an interrupted migration"
    for disk in disks_of(state, vm):
        if (name := disk.ref.volume) not in pools:
            continue
        path = kept_path(node_ctx.disk_paths.disk_layout(pools[name]), key, name)
        # Until a switch from a streamed base image is complete, `path` may be a partial copy.
        if not name and await in_thread((streaming := VmFiles(path.parent).streaming_disk).exists):
            path = streaming
        if not await _exists(node_ctx, path):
            return f"on {node_ctx.node}, {path} is missing"
        base = "" if name else str(node_ctx.images.path(sha256))
        if problem := await backend.check_disk(str(path), base_path=base):
            return f"on {node_ctx.node}, {path} {problem}"
        if (
            name
            and (size_mib := (await backend.volume_bytes(str(path)) or 0) // MIB) > disk.size_mib
        ):
            return f"volume {name} has {size_mib} MiB in old disk {key}: grow the volume first"
    return ""


async def _exists(node_ctx: NodeContext, path: Path) -> bool:
    if is_file(path):
        return await in_thread(partial(_is_present, path))
    return await node_ctx.hypervisor().storage(str(path)).exists(str(path))


def _disk_files(node_ctx: NodeContext, vm: VmRecord) -> Iterator[tuple[str, Path]]:
    """Yield the description and path of each disk that has been created for a VM."""
    paths = node_ctx.disk_paths.disks(vm)
    yield "the root disk", paths[""]
    for disk in vm.spec.disks:
        if (volume := node_ctx.state.volumes[disk.volume]).made:
            yield f"volume {volume.name}", paths[volume.name]


def _missing_disks(files: Mapping[str, Path]) -> list[str]:
    # A failover cannot bring back an RBD image, which is the same on every node.
    files = {description: path for description, path in files.items() if is_file(path)}
    return [description for description, path in files.items() if not _is_present(path)]


def _is_present(path: Path) -> bool:
    """Return whether a file exists and is not empty. An I/O error counts as a failed disk."""
    try:
        return path.stat().st_size > 0
    except OSError:
        return False
