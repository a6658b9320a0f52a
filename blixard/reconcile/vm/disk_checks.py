"""Checks the disks of this node's VMs after a failure and before a start, and reports damage.

While damage is recorded, the VM is not replicated, so the last good replica is preserved. Only the
check before a requested start clears the recorded damage. A successful check after a failure does
not, because a write to a truncated file can extend the file and hide the damage.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path

import structlog

from blixard.hypervisor.contract.checkpoints import CheckpointBackend
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.disk_damage import DiskDamageRecord, ReportDiskDamage
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.ports import ReconcilePorts
from blixard.scheduler.replication.old_disk_return import return_advice
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.pools.disks import disks_of
from blixard.state.vm.disk_damage import describe_damage, known_damage
from blixard.state.vm.verification import corrupt_disks, corruption_remedy

RETRY_SECONDS = 30.0

_log = structlog.get_logger(__name__)


async def find_damage(
    backend: CheckpointBackend, uuid: str, files: Mapping[str, Path]
) -> tuple[DiskDamageRecord, ...]:
    """Check the disks of a VM, as `DiskPaths.disks` lists them, and return the damage found.

    :raises BlixardError: if a check could not run.
    """
    damage = []
    for volume, path in files.items():
        if problem := await backend.check_disk(str(path), uuid=uuid):
            damage.append(DiskDamageRecord(volume=volume, problem=problem))
    return tuple(damage)


async def report_damage(
    ports: ReconcilePorts, vm: VmRecord, disks: tuple[DiskDamageRecord, ...]
) -> None:
    """Report the damage, unless it is already recorded."""
    if disks == (vm.disk_damage or ()):
        return
    if disks:
        _log.error("VM disk is damaged", vm=vm.name, damage=describe_damage(disks))
    await ports.propose(ReportDiskDamage(uuid=vm.uuid, epoch=vm.permit_epoch, disks=disks))


async def check_before_start(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Refuse to start a guest on a damaged disk.

    If the guest started, replication would copy the damage to the VM's replica.

    A VM without a replica may start despite damage, because there is no intact copy to protect.

    :raises BlixardError: FAILED_PRECONDITION with the damage and the remedy.
    """
    if not vm.has_copy and not vm.disk_damage:
        return
    if vm.has_copy and (corrupt := corrupt_disks(vm)):
        remedy = corruption_remedy(vm, return_advice(ports.state(), vm))
        why = f"{describe_damage(corrupt)}: {remedy}"
        raise BlixardError(Code.FAILED_PRECONDITION, why)
    disks = await _find_vm_damage(ports, vm)
    await report_damage(ports, vm, disks)
    if disks and vm.has_copy:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{describe_damage(disks)}: run blixard vm recover {vm.name} to start the VM from its "
            "replica",
        )


def is_suspect(vm: VmRecord) -> bool:
    """Return whether a VM has failed, or is off and could not be replicated."""
    if not vm.rest:
        return False
    return vm.state is VmState.FAILED or any(replica.error for replica in vm.kept_standbys)


async def check_suspects(ports: ReconcilePorts) -> None:
    """Check the disks of each suspect VM once after every stop. Runs until cancelled."""
    suspects = LocalVms(ports.node, is_suspect)
    checked: dict[str, str] = {}
    async for _ in ports.watch(lambda: (ports.state().vms,)):
        while True:
            suspects.refresh(ports.state())
            checked = {uuid: rest for uuid, rest in checked.items() if uuid in suspects.vms}
            due = [vm for vm in suspects.vms.values() if checked.get(vm.uuid) != vm.rest]
            failures = 0
            for vm in due:
                if await _check_suspect(ports, vm):
                    checked[vm.uuid] = vm.rest
                else:
                    failures += 1
            if not failures:
                break
            await asyncio.sleep(RETRY_SECONDS)


async def _check_suspect(ports: ReconcilePorts, vm: VmRecord) -> bool:
    """Check one VM's disks. Return False if the check has to be repeated."""
    if known_damage(vm) or vm_activities.wait_reason(ports.state(), vm, Action.CHECK_DISKS):
        return True
    try:
        if disks := await _find_vm_damage(ports, vm):
            await report_damage(ports, vm, disks)
    except BlixardError as error:
        _log.warning("failed to check VM disks", vm=vm.name, error=str(error))
        return error.code is not Code.UNAVAILABLE
    return True


async def _find_vm_damage(ports: ReconcilePorts, vm: VmRecord) -> tuple[DiskDamageRecord, ...]:
    await ports.pools.require_own(disks_of(ports.state(), vm))
    return await find_damage(ports.backend, vm.uuid, ports.pools.paths.disks(vm))
