"""Records which parts of a VM's firmware state exist, and which are lost."""

from __future__ import annotations

import structlog

from blixard.hypervisor.contract.backend import Observation
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState
from blixard.model.replicated.firmware_state import (
    FirmwarePart,
    FirmwareStateRecord,
    ReportFirmwareState,
    describe_parts,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.firmware_files import FirmwareFiles
from blixard.reconcile.vm.plan import is_off
from blixard.reconcile.vm.revert import is_reverted
from blixard.reconcile.vm.takeover import load_boot_state
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.pools.disks import root_disk
from blixard.state.vm.clones import OFF_STATES
from blixard.state.vm.firmware_state import (
    created_parts,
    intact_parts,
    missing_parts,
    used_parts,
)

_log = structlog.get_logger(__name__)


async def refresh_firmware_state(
    ports: ReconcilePorts, vm: VmRecord, observed: Observation | None
) -> bool:
    """Bring the record up to date with the files. Return whether the record has changed."""
    if observed is None or not used_parts(vm.spec):
        return False
    if vm_activities.obstacle(ports.state(), vm, Action.FIND_LOSSES):
        return False
    recorded, files = vm.firmware_state or FirmwareStateRecord(), FirmwareFiles.of(ports, vm)
    if is_reverted(vm, observed):
        # The snapshot may date from before the first boot.
        found = FirmwareStateRecord(created=intact_parts(vm.spec, await files.read()))
    elif vm.reverting_to is not None:
        return False
    elif not is_off(observed):
        found = await _examine_running(files, vm)
    else:
        found = await _examine_stopped(ports, files, vm, recorded)
    if found.lost and vm.report.state not in {*OFF_STATES, VmState.CREATING}:
        return False  # A recorded loss would keep the guest's last writes from its replicas.
    if found == recorded:
        return False
    if found.lost:
        _log.error("VM firmware state is lost", vm=vm.name, lost=describe_parts(found.lost))
    outcome = await ports.propose(ReportFirmwareState(vm.uuid, vm.revision, found))
    if outcome.code is not None:
        raise BlixardError(Code.CONFLICT, outcome.message)
    return True


async def _examine_running(files: FirmwareFiles, vm: VmRecord) -> FirmwareStateRecord:
    """Look only for new parts. A running guest has its firmware state in memory."""
    used, created = used_parts(vm.spec), set(created_parts(vm))
    # While a change awaits a restart, the guest may be using the other file of UEFI variables.
    unseen = {part for part in used if part is FirmwarePart.TPM or not vm.reboot_required} - created
    if unseen:
        created |= unseen.intersection(intact_parts(vm.spec, await files.read()))
    return FirmwareStateRecord(created=tuple(part for part in used if part in created))


async def _examine_stopped(
    ports: ReconcilePorts, files: FirmwareFiles, vm: VmRecord, recorded: FirmwareStateRecord
) -> FirmwareStateRecord:
    if recorded.discarded:
        await files.replace(recorded.discarded, BootState())
    content = await files.read()
    if vm.location.pool and (missing := missing_parts(vm, content)):
        await _load_from_pool(ports, files, vm, missing)
        content = await files.read()
    intact = intact_parts(vm.spec, content)
    # An empty file also reveals a loss from before the record began.
    created = [
        part
        for part in used_parts(vm.spec)
        if part in intact or part in recorded.created or await files.is_emptied(part, content)
    ]
    lost = tuple(part for part in created if part not in intact)
    return FirmwareStateRecord(created=tuple(created), lost=lost)


async def _load_from_pool(
    ports: ReconcilePorts, files: FirmwareFiles, vm: VmRecord, missing: tuple[FirmwarePart, ...]
) -> None:
    """Replace the missing parts with the copy that a failover would use."""
    await ports.pools.require_own([root_disk(vm)])
    copy = await load_boot_state(ports, vm)
    if parts := [part for part in missing if part in intact_parts(vm.spec, copy)]:
        _log.warning(
            "restoring firmware state from the pool", vm=vm.name, lost=describe_parts(parts)
        )
        await files.replace(parts, copy)
