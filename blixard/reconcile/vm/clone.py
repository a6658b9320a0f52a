"""The first step of a cloned VM: copying its disks from another VM on this node."""

from __future__ import annotations

import time
from collections.abc import Callable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.bulk.budget import JobKind
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.host import nvram_tpm
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import CloneMade
from blixard.model.replicated.firmware_state import (
    FirmwarePart,
)
from blixard.model.replicated.records import Cloning, VmRecord
from blixard.reconcile.pools.reserve import reserve_bytes
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.domain import build_domain
from blixard.reconcile.vm.firmware_files import FirmwareFiles
from blixard.reconcile.vm.image_progress import ReportCallback
from blixard.reconcile.vm.pool_files import admit_overwrite, relocate_snapshots
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import REMOTE_READS, Action
from blixard.state.pools.disks import disks_of, moving_disk
from blixard.state.vm.clones import cloning_blocker, snapshots_blocker
from blixard.state.vm.firmware_state import (
    require_firmware,
)

PROGRESS_SECONDS = 2.0
"""How often a long copy reports its progress. Each report is a Raft log entry."""


async def clone_disks(
    ports: ReconcilePorts, record: VmRecord, report: ReportCallback, is_closing: Callable[[], bool]
) -> None:
    """Copy the disks and propose `CloneMade`.

    If the daemon crashes between those two steps, the copy is not repeated.

    The copy ends early if the clone is deleted or `is_closing` returns True.

    :raises BlixardError: FAILED_PRECONDITION if the source is gone. A plain clone (`record.cloning`
        is unset) copies the root disk's file as it is, so that error is also raised if its source
        is running or has snapshots. Errors of the hypervisor's copy are passed on.
    """
    assert isinstance(record.clone_of, str)
    await _wait_for_changes(ports, record.clone_of)
    source = ports.state().vms.get(record.clone_of)
    if source is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the source VM of the clone (UUID {record.clone_of}) was deleted before its disk was "
            f"copied: delete {record.name} too",
        )
    # Repeat the checks that the source passed when the clone was requested. Once a copy has failed,
    # the source VM is no longer protected from changes, so it may differ on a retry.
    cloning = record.cloning
    if (
        reason := snapshots_blocker(source)
        if cloning is UNSET
        else cloning_blocker(ports.state(), source, cloning)
    ):
        raise BlixardError(Code.FAILED_PRECONDITION, reason)
    if reason := vm_activities.wait_reason(ports.state(), source, Action.CLONE, only=REMOTE_READS):
        raise BlixardError(Code.UNAVAILABLE, reason, retry_after=1.0)
    await ports.pools.require(disks_of(ports.state(), source))
    if cloning is UNSET or not cloning.snapshot:
        missing = await FirmwareFiles.of(ports, source).missing()
        # A clone never gets the TPM state.
        require_firmware(source, [part for part in missing if part != FirmwarePart.TPM], "cloned")
    await relocate_snapshots(ports, source)
    clone_source = (
        None
        if cloning is UNSET
        else await _clone_source(ports, source, cloning, record.location.pool)
    )
    await admit_overwrite(ports, record)
    progress = _CloneProgress(ports, record, source.name, report, is_closing)
    async with ports.bulk.job(JobKind.CLONE), ports.images.hold(record.image_sha256) as image:
        domain = build_domain(record, ports.pools.paths.files(record), image, user_data="")
        if clone_source is None:
            complete = await ports.backend.copy_disk(domain, source.uuid, progress.on_progress)
        else:
            complete = await ports.backend.clone_disks(domain, clone_source, progress.on_progress)
    if complete:
        snapshot = "" if cloning is UNSET else cloning.snapshot
        await in_thread(
            lambda: nvram_tpm.copy_variables(ports.files(source.uuid), domain, snapshot)
        )
        await ports.propose(CloneMade(uuid=record.uuid))


async def _wait_for_changes(ports: ReconcilePorts, source_uuid: str) -> None:
    """Wait for the changes of the source's disks that were requested before the clone.

    :raises BlixardError: UNAVAILABLE while a disk moves to another pool, which can take long.
    """
    state = ports.state()
    if (source := state.vms.get(source_uuid)) is None or source.node != ports.node:
        return
    if (disk := moving_disk(state, source)) is not None:
        message = f"waiting until {disk.description} has moved to another pool"
        raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0)
    await ports.pending_changes.wait(source)


async def _clone_source(
    ports: ReconcilePorts, source: VmRecord, cloning: Cloning, pool: str
) -> CloneSource:
    state = ports.state()

    def volume_path(name: str) -> str:
        return ports.volumes.disk(state.volumes[name], read_only=True).path

    return CloneSource(
        uuid=source.uuid,
        snapshot=cloning.snapshot,
        volumes={volume_path(old): volume_path(new) for new, old in cloning.volumes.items()},
        spare_bytes=await reserve_bytes(ports.pools.paths, pool),
    )


class _CloneProgress:
    """Reports the copy's progress in the VM's status, and decides whether the copy continues."""

    def __init__(
        self,
        ports: ReconcilePorts,
        record: VmRecord,
        source: str,
        report: ReportCallback,
        is_closing: Callable[[], bool],
    ) -> None:
        self._ports = ports
        self._record = record
        self._source = source
        self._report = report
        self._is_closing = is_closing
        self._last_report_at = time.monotonic()

    async def on_progress(self, bytes_done: int, bytes_total: int) -> bool:
        """Report the progress periodically, and return whether the copy should continue."""
        record = self._ports.state().vms.get(self._record.uuid)
        if self._is_closing() or record is None or record.deleting:
            return False
        if time.monotonic() - self._last_report_at >= PROGRESS_SECONDS:
            percent = 100 * bytes_done // max(bytes_total, 1)
            message = f"copying the disk of {self._source}: {percent} %"
            await self._report(record, replace(record.report, message=message))
            self._last_report_at = time.monotonic()
        return True
