"""The target's side of a migration: prepare for the VM, admit the source, resume the guest.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import AsyncExitStack, suppress

import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Disk, DomainState
from blixard.hypervisor.contract.migration import TargetLayout
from blixard.hypervisor.contract.native_tls import NativeRequest
from blixard.hypervisor.host import migration_sockets
from blixard.hypervisor.host.migration_sockets import socket_paths
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    DataPathChoice,
    MigrationWay,
    OperationRecord,
    OperationState,
    Progress,
    ReplicaPlanRecord,
)
from blixard.model.replicated.commands import (
    AdvanceOperation,
)
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.replicated.records import VmRecord
from blixard.model.transfer import Priority, Transfer
from blixard.model.volume import MIB
from blixard.reconcile.ceph_fencing import prepare_new_clients
from blixard.reconcile.images.progress import PROGRESS_SECONDS, describe_transfer
from blixard.reconcile.images.replicas import TransferCallback
from blixard.reconcile.migration import onto_replica
from blixard.reconcile.migration.leftovers import admit_incoming, forget_incoming
from blixard.reconcile.migration.plan import may_boot, should_run_on_target
from blixard.reconcile.migration.ports import MigrationPorts, TargetOffer, decode, encode
from blixard.reconcile.vm.desired import desired_domain
from blixard.reconcile.vm.domain_names import available_name
from blixard.reconcile.vm.migration_files import keep_replica, restore_snapshots
from blixard.reconcile.vm.permits import renew_migration_permit
from blixard.reconcile.vm.plan import is_off
from blixard.state.pools.disks import disks_of
from blixard.state.vm.addresses import drop_unusable_addresses

_log = structlog.get_logger(__name__)

PERMIT_WAIT_SECONDS = 1.0
"""How long the target waits for the run permit before it reports that the guest has arrived.

The report is needed only if the source does not hand over the permit. The permit usually arrives at
once, so waiting saves a log entry.
"""


class MigrationTarget:
    """The target's resources for one incoming migration. Must always be closed."""

    def __init__(self, ports: MigrationPorts) -> None:
        self._ports = ports
        self._image_holds = AsyncExitStack()
        self._layout: TargetLayout | None = None

    def withdraw(self) -> bool:
        """Discard the result of `prepare`, so that `admit` cannot offer it to a source.

        Return True if there was a preparation that had not been offered to a source yet.
        """
        layout, self._layout = self._layout, None
        return layout is not None

    async def prepare(self, operation: OperationRecord, vm: VmRecord) -> None:
        """Prepare this node for the VM and advance the migration to TRANSFERRING.

        :raises BlixardError: if the VM cannot migrate to this node.
        """
        await self._image_holds.aclose()
        vms = self._ports.vms
        await vms.fencing.admit(vm.uuid)
        await vms.pools.require(disks_of(vms.state(), vm))
        await admit_incoming(vms, operation, vm)
        disks, sizes = self._volumes(vm)
        local_vm = drop_unusable_addresses(vms.state(), replace(vm, node=operation.target))
        domain = await self._image_holds.enter_async_context(
            desired_domain(
                vms,
                local_vm,
                disks,
                lambda image: self._fetch_progress_callback(operation, image),
                Priority.MIGRATION,
            )
        )
        self._ports.permits.add_migration_ticket(vm.uuid, operation.id)
        domain = replace(domain, name=await available_name(vms.backend, vm))
        sockets, live = socket_paths(domain.name, operation.id), operation.way is MigrationWay.LIVE
        layout = await self._ports.migration_backend.receive(domain, sizes, sockets, live=live)
        plan = await onto_replica.prepare_target(vms, operation, vm, domain)
        self._layout = layout if plan is UNSET else replace(layout, since=plan.since)
        await advance_migration(self._ports, operation, OperationState.TRANSFERRING, replica=plan)

    async def admit(self, operation: OperationRecord, native_request: bytes = b"") -> bytes:
        """Return the encoded offer, which tells the source where and how to send the VM.

        Each preparation is offered only once. If a second attempt reused the prepared disks, data
        from the first attempt would remain visible in them.

        :param native_request: an encoded `NativeRequest`; empty if the data uses the tunnel.
        :raises BlixardError: UNAVAILABLE if this node must prepare again. If this node refuses
            QEMU's native TLS, the preparation is kept, so that the source can ask again for the
            tunnel.
        """
        if (layout := self._layout) is None:
            raise _prepare_again_error(operation)
        # The paths contain the domain's name, because AppArmor grants QEMU access by that name.
        sockets = socket_paths(layout.name, operation.id)
        native = None
        if native_request:
            tunnel, native = await self._ports.require_native_tls().admit(
                operation.source, operation.id, sockets, decode(native_request, NativeRequest)
            )
        else:
            tunnel = await self._ports.tunnels.admit(operation.source, operation.id, sockets)
        if self._layout is not layout:  # the preparation was withdrawn or offered meanwhile
            raise _prepare_again_error(operation)
        self._layout = None
        return encode(TargetOffer(berth=layout, sockets=sockets, tunnel=tunnel, native=native))

    async def report_arrival(self, operation: OperationRecord) -> None:
        """Report that the guest has fully arrived, if its run permit does not follow promptly."""
        guests = self._ports.migration_backend
        if operation.arrived is True or not await guests.has_arrived(operation.vm, persist=False):
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(PERMIT_WAIT_SECONDS):
                async for _ in self._ports.vms.watch():
                    if self._ports.vms.state().operations.get(operation.id) != operation:
                        return
        if not await guests.has_arrived(operation.vm, persist=True):
            return
        message = (
            f"transfer to {operation.target} is complete, waiting for {operation.source} to "
            "confirm that the guest has left"
        )
        await advance_migration(self._ports, operation, operation.state, message, arrived=True)

    async def resume(self, operation: OperationRecord, vm: VmRecord) -> None:
        """Let the guest run here, now that this node owns the VM, and complete the migration."""
        started_at = time.monotonic()
        self._ports.permits.grant(vm.uuid, vm.permit_epoch)
        if operation.way is MigrationWay.RESTART:
            await self._discard_stale_memory(vm)
        if should_run_on_target(operation, vm) and await self._may_start(vm):
            # If the source never confirmed the migration, its Ceph clients are fenced now.
            await prepare_new_clients(self._ports.vms, vm.uuid, is_guest_off=False)
            renew_migration_permit(self._ports.vms, vm)
            await self._ports.vms.backend.start(vm.uuid)
        downtime_ms = operation.progress.downtime_ms + round((time.monotonic() - started_at) * 1000)
        self._ports.permits.remove_migration_ticket(vm.uuid, operation.id)
        remove_stale_sockets(operation)
        with suppress(BlixardError):  # The guest is here already, and the loop repeats the write.
            await self._ports.vms.descriptions.before_change(DataRef(DataKind.VM, vm.uuid))
        await keep_replica(self._ports.vms, vm)
        await restore_snapshots(self._ports.vms, vm)
        total = operation.progress.bytes_total
        progress = replace(operation.progress, bytes_done=total, downtime_ms=downtime_ms)
        if await advance_migration(
            self._ports, operation, OperationState.COMPLETED, progress=progress
        ):
            await forget_incoming(self._ports.vms, operation)

    async def close(self) -> None:
        """Stop protecting the guest's images from eviction."""
        await self._image_holds.aclose()

    async def _may_start(self, vm: VmRecord) -> bool:
        """Return whether the guest may boot, or only has to resume."""
        if may_boot(self._ports.vms.state(), vm):
            return True
        observed = await self._ports.vms.backend.observe(vm.uuid)
        return observed is not None and not is_off(observed)

    async def _discard_stale_memory(self, vm: VmRecord) -> None:
        """Destroy the received, paused guest, so that the VM boots instead of resuming.

        This is needed if the source never confirmed a live migration and may have written to a
        shared disk since. The received memory would not match that disk. See
        `blixard.state.migration.operations.has_stale_memory`.
        """
        backend = self._ports.vms.backend
        observed = await backend.observe(vm.uuid)
        if observed is not None and observed.state is DomainState.PAUSED:
            await backend.destroy(vm.uuid)

    def _volumes(self, vm: VmRecord) -> tuple[tuple[Disk, ...], dict[str, int]]:
        """Return the VM's volumes as disks on this node, and their sizes in bytes."""
        known = self._ports.vms.state().volumes
        disks = tuple(
            self._ports.vms.volumes.disk(known[disk.volume], read_only=disk.read_only)
            for disk in vm.spec.disks
        )
        return disks, {disk.volume: known[disk.volume].size_mib * MIB for disk in vm.spec.disks}

    def _fetch_progress_callback(self, operation: OperationRecord, image: str) -> TransferCallback:
        last = float("-inf")

        async def on_progress(transfer: Transfer) -> None:
            nonlocal last
            if time.monotonic() - last >= PROGRESS_SECONDS:
                last = time.monotonic()
                await advance_migration(
                    self._ports, operation, operation.state, describe_transfer(image, transfer)
                )

        return on_progress


def _prepare_again_error(operation: OperationRecord) -> BlixardError:
    why = f"node {operation.target} must prepare for the migration again"
    return BlixardError(Code.UNAVAILABLE, why, retry_after=1.0)


def remove_stale_sockets(operation: OperationRecord) -> None:
    """Remove the migration's sockets on this host, which a killed daemon may have left behind."""
    migration_sockets.remove(socket_paths(operation.name, operation.id))


async def advance_migration(
    ports: MigrationPorts,
    operation: OperationRecord,
    state: OperationState,
    message: str = "",
    *,
    progress: Progress | None = None,
    arrived: bool | None = None,
    sending: bool = False,
    data_path: DataPathChoice | UnsetType = UNSET,
    replica: ReplicaPlanRecord | UnsetType = UNSET,
) -> bool:
    """Propose a migration's progress.

    Return False if the command is refused, which usually means that `operation` is stale.
    """
    body = AdvanceOperation(
        id=operation.id,
        seen=operation.state,
        state=state,
        message=message,
        progress=progress,
        arrived=arrived,
        turn=operation.turn,
        sends=sending,
        data_path=data_path,
        replica=replica,
    )
    outcome = await ports.vms.propose(body)
    if outcome.code is None:
        return True
    _log.info(
        "migration update superseded",
        operation=operation.id,
        to=state.value,
        reason=outcome.message,
    )
    return False
