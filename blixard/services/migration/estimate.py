"""Checks that a migration is feasible and estimates it, by measuring the VM on its node."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.migration import UNRESPONSIVE
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import MigrationWay, OperationRecord, Progress
from blixard.model.record import VmRecord
from blixard.scheduler.migration import estimate as move_time
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core
from blixard.state.cluster import ClusterState

ANSWER_SECONDS = 5.0
"""How long a node may take to measure a VM. Planning continues without the measurement."""
_BLOCK = 512  # the unit of st_blocks, regardless of the file system's block size


async def look(core: Core, planned: OperationRecord) -> r.MeasureVmReply | None:
    """Measure the VM of a planned migration. Return None if its node does not respond.

    :raises BlixardError: FAILED_PRECONDITION if a live migration is planned but impossible, or if
        the guest's process hangs.
    """
    vm = core.state.vms[planned.vm]
    try:
        found = await _ask_node(core, vm)
    except BlixardError as error:
        why = f"VM {vm.name} cannot migrate: {error.message}"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="vm_name") from error
    if found is not None and planned.way is MigrationWay.LIVE and found.why_not_live:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} cannot be live-migrated, only migrated offline: {found.why_not_live}",
            field="offline",
            reason=Reason.OFFLINE_ONLY,
        )
    return found


async def measured(core: Core, vm: VmRecord) -> r.MeasureVmReply | None:
    """Measure a VM for a multi-VM plan. Return None if its node does not respond.

    A plan never migrates a running guest offline, so `why_not_live` includes the remedy.
    """
    try:
        found = await _ask_node(core, vm)
    except BlixardError as error:
        return r.MeasureVmReply(why_not_live=error.message)
    if found is None or not found.why_not_live:
        return found
    delete = "delete the VM's snapshots, or " if vm.kept_snapshots else ""
    remedy = f"{delete}migrate the VM first with: blixard vm migrate {vm.name} --offline"
    return replace(found, why_not_live=f"{found.why_not_live} ({remedy})")


async def _ask_node(core: Core, vm: VmRecord) -> r.MeasureVmReply | None:
    """Query the VM's node. :raises BlixardError: only if the guest's process hangs."""
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            if vm.node == core.node:
                return await _measured(core, vm)
            reply = await core.ask(vm.node, r.MeasureVmRequest(name=vm.name))
            assert isinstance(reply, r.MeasureVmReply)
            return reply
    except BlixardError as error:
        if error.field == UNRESPONSIVE:
            raise
        return None
    except TimeoutError:
        return None


def forecast(
    state: ClusterState, planned: OperationRecord, seen: r.MeasureVmReply | None
) -> tuple[OperationRecord, int]:
    """Return the migration with its estimated size, rate and notes, and its duration in seconds.

    Unknown values are 0.

    :param seen: the result of `look`.
    """
    progress, expected = Progress(), move_time.Expected()
    if seen is not None:
        total = seen.disk_bytes + move_time.memory_bytes(state, planned)
        expected = move_time.expected(state, planned, total)
        progress = Progress(bytes_total=total, bytes_per_second=expected.bytes_per_second)
    notes = (*planned.notes, *move_time.fetched_first(state, planned))
    return replace(planned, progress=progress, notes=notes), expected.seconds


async def measure_vm(ctx: Request, request: r.MeasureVmRequest) -> r.MeasureVmReply:
    """Measure a local VM's disk usage. Called by the node that plans its migration."""
    core, vm = ctx.core, ctx.core.vm(request.name)
    if vm.node != core.node:
        raise BlixardError(Code.UNAVAILABLE, f"VM {vm.name} is on node {vm.node}")
    return await _measured(core, vm)


async def _measured(core: Core, vm: VmRecord) -> r.MeasureVmReply:
    volumes = [core.files.volume(core.state.volumes[disk.volume].uuid) for disk in vm.spec.disks]
    size = await asyncio.to_thread(_allocated, core.files.vm(vm.uuid).directory, volumes)
    return r.MeasureVmReply(
        disk_bytes=size, why_not_live=await core.hypervisor().why_not_live(vm.uuid)
    )


def _allocated(directory: Path, volumes: Iterable[Path]) -> int:
    """Return the bytes allocated to the files, ignoring files that have disappeared."""
    total = 0
    for path in (*_files(directory), *volumes):
        try:
            total += path.stat().st_blocks * _BLOCK
        except OSError:
            continue
    return total


def _files(directory: Path) -> tuple[Path, ...]:
    try:
        return tuple(directory.iterdir())
    except OSError:
        return ()
