"""The source's side of a migration: send the VM, and report that the guest has left.

The source gives up the run permit only after its hypervisor confirms that the guest has left.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.

A *migration with restart* shuts the guest down, migrates the VM offline, and starts the guest on
the target.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack, suppress
from typing import Any

import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all, spawn
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.contract.migration import MigrationLimits
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    DataPathChoice,
    MigrationWay,
    OperationRecord,
    OperationState,
    Progress,
)
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.reconcile.ceph_fencing import prepare_new_clients
from blixard.reconcile.migration.data_path import Connection, Probed, connect
from blixard.reconcile.migration.early_probe import EarlyProbe
from blixard.reconcile.migration.plan import abort_reason, aborted_state, may_boot
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.migration.progress import TransferProgress
from blixard.reconcile.migration.shutdown import shut_down
from blixard.reconcile.migration.source_changes import SourceChanges
from blixard.reconcile.migration.source_lost import has_ended_after_transfer
from blixard.reconcile.migration.target import advance_migration, remove_stale_sockets
from blixard.reconcile.vm.disk_checks import check_before_start
from blixard.reconcile.vm.firmware_files import FirmwareFiles
from blixard.reconcile.vm.migration_files import restore_source
from blixard.reconcile.vm.permits import renew_migration_permit
from blixard.reconcile.vm.plan import is_forced_off
from blixard.scheduler.placement.replica_warnings import has_replica_on
from blixard.state.pools.disks import disks_of

_log = structlog.get_logger(__name__)

ATTEMPTS_MAX = 3
"""The maximum number of attempts for a migration that fails with transient errors."""
RECONNECT_SECONDS = 6.0
"""The pause before the last attempt, if the second attempt failed before the target answered.

After a network outage, calls to the target fail immediately until gRPC has reconnected, which can
take this long. Without the pause, all attempts could fail although the network works again.
"""
REPORT_SECONDS = 1.0
"""How often the migration's progress is reported."""
LEADER_CHECK_SECONDS = 1.0
"""The timeout for confirming that the cluster has a leader.

The guest is paused for switchover only while there is a leader, because the run permit has to be
transferred at that point.
"""
DOWNTIME_MS = 50
"""The initial downtime limit.

The limit is small because the actual downtime tends to reach the limit: QEMU pauses the guest as
soon as the remaining memory can be sent in this time, even in the first pass.
"""
ABORT_SECONDS = 5.0
"""How long each stage of an abort may take before the next, more forceful stage begins."""
ABORT_RETRY_SECONDS = 0.2
STALLED_SECONDS = 15.0
"""If no data is sent for this long, the operation's message reports a stall."""


class MigrationSource:
    """One attempt to send a VM to the target.

    :param wakeup: set when the hypervisor reports an event for the guest.
    :param on_failure: called if a background task crashes.
    """

    def __init__(
        self,
        ports: MigrationPorts,
        operation: OperationRecord,
        vm: VmRecord,
        *,
        wakeup: asyncio.Event,
        early_probe: EarlyProbe[Probed],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._operation = operation
        self._vm = vm
        self._wakeup = wakeup
        self._early_probe = early_probe
        self._on_failure = on_failure
        self._progress = TransferProgress()
        self._data_path: DataPathChoice | UnsetType = UNSET
        self._early_release: asyncio.Task[None] | None = None
        self._has_released = False

    async def run(self) -> None:
        """Send the VM, or determine the result of an earlier attempt, and advance the migration."""
        vm, operation = self._vm, self._operation
        remove_stale_sockets(operation)
        if not await self._has_domain():
            if operation.sending is True:
                await self._release_permit()
            else:
                why = (
                    f"the domain of VM {vm.name} on {operation.source} was removed outside Blixard"
                )
                await advance_migration(self._ports, operation, OperationState.FAILED, why)
            return
        if await has_ended_after_transfer(self._ports.vms, operation, vm):
            _log.warning(
                "guest ended on the source after its transfer to the target completed",
                vm=vm.name,
                node=operation.target,
            )
            await self._release_permit()
            return
        if abort_reason(operation, vm):
            await self._abort_before_sending()
            return
        with suppress(BlixardError):  # A VM must be able to leave a node whose disk is full.
            await self._ports.vms.descriptions.before_change(DataRef(DataKind.VM, vm.uuid))
        # Record that sending begins. This increments the migration's `turn` counter, so the state
        # machine refuses any earlier command that is still in flight. Otherwise a delayed command
        # could make the target prepare again, and that would destroy a guest that has already
        # arrived.
        if not await self._invalidate_earlier_commands():
            return
        changes = SourceChanges(self._ports, vm, self._latest_operation)
        try:
            # Only a live migration needs the shared storage pools to be mounted here. Other
            # migrations do not touch shared disks, so a VM can leave a node that has lost the
            # mount.
            await self._ports.vms.pools.require(
                disk
                for disk in disks_of(self._ports.vms.state(), vm)
                if operation.way is MigrationWay.LIVE or not disk.location.is_shared
            )
            if not await changes.check():
                return
            await self._require_firmware_state()
            # The migration overwrites the VM's replica on the target, which may be the last good
            # copy. So first check that the disks here are undamaged.
            if operation.way is MigrationWay.OFFLINE and has_replica_on(vm, operation.target):
                await check_before_start(self._ports.vms, vm)
            if operation.way is MigrationWay.RESTART:
                await self._shut_down()
                if self._abort_reason():
                    await self._handle_abort()
                    return
                await self._require_firmware_state()  # The shutdown has written the files.
            await self._require_volumes()
            if not await changes.split(self._wait_for_abort_request):
                return
            async with AsyncExitStack() as stack:
                connection = await connect(
                    self._ports, self._operation, stack, self._on_chosen, self._early_probe
                )
                sent = await self._send(connection)
        except BlixardError as error:
            if self._has_left or not await self._has_domain():
                await self._release_permit()
                return
            await self._handle_failure(error)
            return
        if not sent and not await self._has_domain():
            await self._release_permit()
        elif not sent:
            await self._handle_abort()

    async def _require_firmware_state(self) -> None:
        """Refuse to send lost files. Even a live migration needs them, at its switchover."""
        await FirmwareFiles.of(self._ports.vms, self._vm).require("migrated")

    async def _require_volumes(self) -> None:
        """Refuse to leave without a volume, because only the domain's own disks are sent."""
        vms, vm = self._ports.vms, self._vm
        local = {d.ref.volume for d in disks_of(vms.state(), vm)[1:] if not d.location.is_shared}
        observed = await vms.backend.observe(vm.uuid) if local else None
        if observed is not None and (missing := local - observed.volumes):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"volume {min(missing)} is not attached to VM {vm.name} yet, and would not be "
                "copied: restart the VM, or detach the volume",
            )

    async def _invalidate_earlier_commands(self) -> bool:
        """Record that this node is sending. Return False if the migration has changed meanwhile."""
        operation = self._operation
        if not await advance_migration(self._ports, operation, operation.state, sending=True):
            return False
        self._operation = replace(operation, turn=operation.turns + 1, sending=True)
        return True

    async def _abort_before_sending(self) -> None:
        """End the migration without a new attempt, and undo the effects of an earlier attempt."""
        if self._operation.sending is True:
            if self._operation.way is MigrationWay.RESTART:
                await self._try_shut_down()  # An earlier attempt may have pressed the power button.
            # QEMU may seem to have crashed because an earlier attempt killed it after sending the
            # guest. That attempt's proposal to transfer the run permit may still be in flight.
            # Invalidate the proposal before the guest restarts here.
            elif await self._has_crashed() and not await self._invalidate_earlier_commands():
                return
        await self._handle_abort()

    async def _has_domain(self) -> bool:
        """Return whether the hypervisor still has the guest. Call this only with the tunnel closed.

        The hypervisor cannot answer while QEMU hangs at the switchover. If a forced stop is
        pending, this method kills QEMU itself, because the VM's worker does not act before the
        migration has ended.
        """
        uuid = self._vm.uuid
        try:
            return await self._ports.migration_backend.reclaim_guest(uuid)
        except BlixardError:
            if not is_forced_off(self._latest_vm()):
                raise
        await self._ports.vms.backend.destroy(uuid)
        return await self._ports.migration_backend.reclaim_guest(uuid)

    @property
    def _has_left(self) -> bool:
        """Whether the hypervisor has reported that the guest has left, before `send` returned."""
        return self._early_release is not None

    def _on_chosen(self, choice: DataPathChoice) -> None:
        self._data_path = choice
        self._ports.on_attempt(choice.path)
        _log.info(
            "sending the VM",
            vm=self._vm.name,
            data_path=choice.path.value,
            reason=choice.reason,
            compression=choice.compression or "none",
        )

    async def _advance(
        self, state: OperationState, message: str = "", progress: Progress | None = None
    ) -> bool:
        """Propose the migration's progress, with the data path of this attempt."""
        return await advance_migration(
            self._ports,
            self._latest_operation(),
            state,
            message,
            progress=progress,
            data_path=self._data_path,
        )

    async def _shut_down(self) -> None:
        """Shut the guest down for a migration with restart.

        :raises BlixardError: FAILED_PRECONDITION if the guest does not shut down in time.
        """
        await advance_migration(
            self._ports, self._operation, self._operation.state, "shutting down the guest"
        )
        self._operation = self._latest_operation()
        if not await self._try_shut_down() and not self._abort_reason():
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the guest of VM {self._vm.name} did not shut down within "
                f"{self._ports.vms.stop_timeout_seconds} s: stop the VM, by force if necessary, "
                "and then migrate it",
            )

    async def _try_shut_down(self) -> bool:
        return await shut_down(
            self._ports.vms.backend,
            self._vm.uuid,
            timeout_seconds=self._ports.vms.stop_timeout_seconds,
            is_wanted=lambda: not self._abort_reason(),
            is_forced=lambda: is_forced_off(self._latest_vm()),
            wakeup=self._wakeup,
        )

    def _abort_reason(self) -> str:
        return abort_reason(self._latest_operation(), self._latest_vm())

    async def _send(self, connection: Connection) -> bool:
        """Send the VM, and report at once when the guest has left."""
        has_leader = await self._has_leader()
        limit = asyncio.timeout(None)
        background = [
            self._report_progress(),
            self._abort_on_request(connection.tunnel, limit),
            self._watch_leader(has_leader),
        ]
        tasks = [self._spawn_helper(work) for work in background]

        def on_left() -> None:
            # The guest stays paused until the target has the run permit, so release the permit now,
            # without waiting for `send` to return.
            for task in tasks:
                task.cancel()
            self._early_release = self._spawn_helper(self._release_permit())

        try:
            sent = False
            with suppress(TimeoutError):
                async with limit:
                    sent = await self._ports.migration_backend.send(
                        self._vm.uuid,
                        connection.offer.berth,
                        connection.offer.sockets,
                        limits=self._limits(may_switch=has_leader),
                        on_progress=self._progress.update,
                        native=connection.native,
                        on_left=on_left,
                    )
            if sent and not self._has_left:
                on_left()
        except asyncio.CancelledError:
            await cancel_and_wait(self._early_release)
            raise
        finally:
            await cancel_and_wait_all(tasks)
            if self._early_release is not None:
                await asyncio.wait({self._early_release})
        if self._has_left:
            await self._release_permit()  # in case the first proposal has failed
        return self._has_left

    def _spawn_helper(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        async def run_and_log_errors() -> None:
            try:
                await work
            except BlixardError as error:  # The migration continues without this task.
                _log.info(
                    "migration helper task failed", operation=self._operation.id, error=str(error)
                )

        task = spawn(
            run_and_log_errors(),
            name=f"operation {self._operation.id}",
            on_failure=self._on_failure,
        )
        # A task that is cancelled before it starts never awaits `work`, which causes a warning.
        task.add_done_callback(lambda _: work.close())
        return task

    async def _report_progress(self) -> None:
        """Report the migration's progress periodically."""
        reported, reported_stalled = Progress(), False
        done, done_at = 0, time.monotonic()
        while True:
            await asyncio.sleep(REPORT_SECONDS)
            report = self._progress.current()
            switching = self._progress.is_switching
            state = OperationState.SWITCHING if switching else self._operation.state
            if report.bytes_done != done:
                done, done_at = report.bytes_done, time.monotonic()
            stalled = not switching and time.monotonic() - done_at >= STALLED_SECONDS
            if (report, stalled) == (reported, reported_stalled) and state is self._operation.state:
                continue
            message = self._progress.message
            if stalled:
                message += (
                    f"; no data was sent to {self._operation.target} for over {STALLED_SECONDS:g} s"
                )
            if await advance_migration(
                self._ports,
                self._operation,
                state,
                message,
                progress=report,
                data_path=self._data_path,
            ):
                reported, reported_stalled = report, stalled
                self._operation = self._latest_operation()

    async def _abort_on_request(self, tunnel: Tunnel, limit: asyncio.Timeout) -> None:
        """Abort the transfer when the migration is cancelled or has missed a deadline.

        This task is cancelled when `send` returns.

        An abort waits for both QEMU processes. If the target's QEMU hangs, closing the tunnel ends
        that wait. If the source's QEMU hangs, the timeout `limit` interrupts `send`.
        """
        await self._wait_for_abort_request()
        with suppress(TimeoutError):
            async with asyncio.timeout(ABORT_SECONDS):
                # Repeat, because the hypervisor ignores an abort before the transfer has begun.
                while True:
                    with suppress(BlixardError):
                        await self._ports.migration_backend.abort_migration(self._vm.uuid)
                    await asyncio.sleep(ABORT_RETRY_SECONDS)
        _log.warning(
            "migration abort had no effect, closing the tunnel", operation=self._operation.id
        )
        # Set the timeout only for a live migration. An offline transfer does not wait for QEMU, and
        # must not be interrupted while it undefines the VM.
        if self._operation.way is MigrationWay.LIVE:
            limit.reschedule(asyncio.get_running_loop().time() + ABORT_SECONDS)
        await run_uninterrupted(tunnel.close())

    async def _wait_for_abort_request(self) -> None:
        async for _ in self._ports.vms.watch():
            state = self._ports.vms.state()
            vm, operation = state.vms.get(self._vm.uuid), state.operations.get(self._operation.id)
            if vm is None or operation is None or operation.ended or abort_reason(operation, vm):
                return

    async def _watch_leader(self, had_leader: bool) -> None:
        """Allow the switchover only while the cluster has a leader."""
        while True:
            await asyncio.sleep(LEADER_CHECK_SECONDS / 2)
            has_leader = await self._has_leader()
            if has_leader is not had_leader:
                # If updating the limits fails, `had_leader` stays unchanged, so the update is
                # retried. Without the retry, the switchover could stay forbidden forever.
                with suppress(BlixardError):
                    limits = self._limits(may_switch=has_leader)
                    await self._ports.migration_backend.set_migration_limits(self._vm.uuid, limits)
                    had_leader = has_leader

    async def _has_leader(self) -> bool:
        try:
            async with asyncio.timeout(LEADER_CHECK_SECONDS):
                await self._ports.vms.read_index()
        except (BlixardError, TimeoutError):
            return False
        return True

    def _limits(self, *, may_switch: bool) -> MigrationLimits:
        return MigrationLimits(
            mib_per_second=self._ports.bandwidth_limit(self._operation.mib_per_second),
            downtime_ms=DOWNTIME_MS if may_switch else 0,
        )

    async def _release_permit(self) -> None:
        """Give up the run permit after the guest has left. The VM's files here are now obsolete."""
        if self._has_released:
            return
        self._ports.permits.revoke(self._vm.uuid)
        # After a proposal that got no response, the migration may already be past this step.
        operation = self._latest_operation()
        if operation.ended or operation.state is OperationState.COMPLETING:
            return
        self._has_released = await self._advance(
            OperationState.COMPLETING, progress=self._progress.final()
        )
        if self._has_released:
            # The guest is paused until the target learns that it has the permit. Make the target
            # catch up with the log now, instead of at the leader's next message.
            self._spawn_helper(self._wake_target())

    async def _wake_target(self) -> None:
        await self._ports.call_peer(
            self._operation.target, r.GetOperationRequest(id=self._operation.id)
        )

    async def _handle_failure(self, error: BlixardError) -> None:
        """Retry after a transient error; otherwise end the migration."""
        if self._abort_reason():  # An abort may close the tunnel, so an error is expected.
            _log.info("migration attempt was aborted", vm=self._vm.name, error=str(error))
        else:
            _log.warning("migration attempt failed", vm=self._vm.name, error=str(error))
        operation = self._latest_operation()
        attempts = operation.attempts if isinstance(operation.attempts, int) else 0
        retry = error.code in {Code.UNAVAILABLE, Code.CONFLICT} and attempts + 1 < ATTEMPTS_MAX
        if self._operation.way is MigrationWay.RESTART:
            retry = False  # The guest is off and should run, so restart it here without delay.
        if retry and attempts and self._data_path is UNSET:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._wait_for_abort_request(), RECONNECT_SECONDS)
        if self._abort_reason():  # the abort itself may have caused the error
            await self._handle_abort()
            return
        if self._operation.way is MigrationWay.LIVE and await self._has_shut_down():
            await self._end_on_source(
                OperationState.FAILED, "the guest shut down during the migration"
            )
            return
        if retry and not await self._has_crashed() and await self._restore_disks():
            await self._advance(OperationState.PREPARING, f"retrying: {error.message}")
            return
        await self._end_on_source(OperationState.FAILED, error.message)

    async def _handle_abort(self) -> None:
        """End a migration that was cancelled or has missed a deadline."""
        state = aborted_state(self._latest_operation(), self._latest_vm())
        await self._end_on_source(state, self._abort_reason() or "the migration was aborted")

    async def _end_on_source(self, state: OperationState, reason: str) -> None:
        """End the migration and keep the VM on this node.

        If the migration attempt stopped the guest, the guest is started again.
        """
        vm = self._latest_vm()
        should_run = vm.power is Power.RUNNING and not (vm.deleting or vm.clone_target)
        should_run &= may_boot(self._ports.vms.state(), vm)
        can_boot = not await FirmwareFiles.of(self._ports.vms, vm).missing()
        if await self._restore_disks() and should_run and can_boot:
            if await self._has_crashed():
                try:
                    await check_before_start(self._ports.vms, vm)
                except BlixardError as error:
                    reason = (
                        f"{reason}; the guest's process had exited and was not restarted: "
                        f"{error.message}"
                    )
                else:
                    await self._boot(vm)
                    reason = f"{reason}; the guest's process had exited and was restarted"
            elif self._operation.way is MigrationWay.RESTART:
                await self._boot(vm)
        await self._advance(state, reason)

    async def _boot(self, vm: VmRecord) -> None:
        await prepare_new_clients(self._ports.vms, vm.uuid, is_guest_off=False)
        # `_release_permit` may have revoked the permit without transferring it.
        renew_migration_permit(self._ports.vms, self._vm)
        await self._ports.vms.backend.start(vm.uuid)

    async def _restore_disks(self) -> bool:
        """Merge the migration's temporary files back into the disks.

        Such files hold the changed blocks if the target has a replica of the disks. Return False if
        the merge fails, in which case the VM's worker retries the merge.
        """
        try:
            try:
                await restore_source(self._ports.vms, self._vm)
            except BlixardError:
                if not await self._has_crashed():
                    raise
                # QEMU may have exited during the live merge. Try again, because the disks of a
                # stopped guest are merged without QEMU.
                await restore_source(self._ports.vms, self._vm)
        except BlixardError as error:
            if error.code is Code.UNAVAILABLE and await self._has_crashed():
                # Raise the error so that this migration retries the merge. If the merge were left
                # to the VM's worker, the crashed guest would not be restarted.
                raise
            _log.warning("failed to merge the disks", vm=self._vm.name, error=error.message)
            return False
        return True

    async def _has_crashed(self) -> bool:
        observed = await self._ports.vms.backend.observe(self._vm.uuid)
        return observed is not None and observed.state is DomainState.FAILED

    async def _has_shut_down(self) -> bool:
        observed = await self._ports.vms.backend.observe(self._vm.uuid)
        return observed is not None and observed.state in {
            DomainState.STOPPING,
            DomainState.STOPPED,
        }

    def _latest_vm(self) -> VmRecord:
        return self._ports.vms.state().vms.get(self._vm.uuid, self._vm)

    def _latest_operation(self) -> OperationRecord:
        """Return the newest known record of the migration.

        The local state can be older than `self._operation`, because this node's own last command
        may not be applied here yet.
        """
        known = self._ports.vms.state().operations.get(self._operation.id, self._operation)
        return known if known.turns >= self._operation.turns else self._operation
