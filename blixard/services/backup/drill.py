"""Implements DrillVmBackup, which checks that a backup boots.

The backup is restored like any other backup, into a VM that is marked as temporary. The rules in
`blixard.state.backup.operations` delete that VM when the drill's operation ends for any reason.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from functools import partial

from msgspec import UNSET
from msgspec.structs import replace

from blixard.backups.catalog import save_finding
from blixard.backups.manifest import Manifest, label_of
from blixard.backups.packs import CorruptDataError
from blixard.hypervisor.bulk.budget import JobKind
from blixard.hypervisor.contract.agent import GuestCommand, GuestExit
from blixard.images.blobs.stored import StoredImage
from blixard.model import requests as r
from blixard.model.backup_findings import drill_finding
from blixard.model.drill import (
    DEFAULT_TIMEOUT_SECONDS,
    DrillOrigin,
    DrillResult,
    check_digests,
)
from blixard.model.errors import BlixardError, Code
from blixard.model.machine_layout import MachineLayout
from blixard.model.operation import OperationKind, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.schedule import MESSAGE_MAX
from blixard.model.vm import Power, WaitCondition
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.operations import OperationRun, until_begun
from blixard.scheduler.backup.drills import passed_result, temporary_spec
from blixard.scheduler.vm.machine_layout import restored_layout
from blixard.services.backup.drill_host import check_host, wait_for_start
from blixard.services.backup.operations import call_key, restore_record
from blixard.services.backup.restore import decode_spec, write_and_commit
from blixard.services.backup.restore_files import RestoreWriter
from blixard.services.backup.restore_plan import RestorePlan
from blixard.services.backup.selection import (
    damaged_backup_error,
    noticing_deletion,
    read_manifest,
    select_backup,
)
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.resources import current_vm
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.views.backup_operations import backup_operation_view
from blixard.services.vm.wait import wait_vm
from blixard.state.backup.drills import temporary_name
from blixard.state.cluster import ClusterState

SCHEDULE_TRANSPORT = "schedule"
"""The transport of a call that a backup schedule makes. The caller's name is the schedule's."""
REMOVAL_WAIT_SECONDS = 60.0
"""How long a drill waits for the removal of its VM. The removal also continues afterwards."""


class DrillService:
    """The DrillVmBackup handler. For `import_tracker`, see `RestoreService`."""

    def __init__(self, import_tracker: ImportTracker) -> None:
        self._import_tracker = import_tracker

    async def drill_vm_backup(
        self, ctx: CallContext, request: r.DrillVmBackupRequest
    ) -> r.OperationReply:
        """Start a restore drill, and return its operation. A dry run's operation has no ID."""
        node_ctx = ctx.node_ctx
        if (outcome := ctx.stored_outcome()) is not None:
            record = node_ctx.state.backup_operations.get(outcome.key)
        else:
            ctx, backup, *_ = await select_backup(
                ctx, request.store, request.name, request.backup, newest=True
            )
            drill = _Drill(ctx, request, backup, self._import_tracker)
            run = node_ctx.backup_ports.operations.start(call_key(ctx), drill.run)
            await until_begun(run)
            record = node_ctx.state.backup_operations.get(run.operation, drill.record)
        return r.OperationReply(operation=None if record is None else backup_operation_view(record))


class _DrillPlan(RestorePlan):
    """The plan for a drill's temporary VM."""

    def __init__(
        self, ctx: CallContext, manifest: Manifest, operation_id: str, pool: str, origin: VmBackup
    ) -> None:
        original, name = decode_spec(manifest), temporary_name(operation_id)
        spec = temporary_spec(original, name, origin.name)
        request = r.RestoreVmRequest(
            name=manifest.backup.name, new_name=name, power=Power.RUNNING, pool=pool
        )
        super().__init__(ctx, request, manifest, spec, None)
        self._origin = DrillOrigin(operation_id, origin.name, origin.labels)
        self._original_volumes = [disk.volume for disk in original.disks]
        self._original_spec = original

    def _saved_layout(self, state: ClusterState) -> MachineLayout | None:
        layout = super()._saved_layout(state)
        return layout and restored_layout(layout, self._original_spec, self.spec, None)

    def decide(self, state: ClusterState, stored: StoredImage | None = None) -> c.ImportVm:
        body = super().decide(state, stored)
        names = (disk.volume for disk in body.vm.spec.disks)
        # With its own MAC addresses, a guest without a seed finds the settings on its disk.
        pairs = zip(body.vm.spec.nics, self.spec.nics, strict=True)
        origin = replace(
            self._origin,
            volumes=dict(zip(names, self._original_volumes, strict=True)),
            macs={new.mac: old.mac for new, old in pairs},
        )
        spec = replace(
            body.vm.spec, cloud_init_seed=self.spec.cloud_init_seed, autostart=self.spec.autostart
        )
        # A home node would keep capacity reserved for the VM.
        return replace(body, vm=replace(body.vm, spec=spec, drill=origin, home=UNSET))


class _DrillFailedError(Exception):
    """The drill has shown that the backup does not work. Any other error proves nothing."""


class _Drill:
    """One drill. `record` is its operation as it is planned."""

    def __init__(
        self,
        ctx: CallContext,
        request: r.DrillVmBackupRequest,
        backup: VmBackup,
        import_tracker: ImportTracker,
    ) -> None:
        self._ctx, self._node_ctx = ctx, ctx.node_ctx
        self._request, self._backup, self._import_tracker = request, backup, import_tracker
        self._timeout_seconds = request.timeout_seconds or DEFAULT_TIMEOUT_SECONDS
        self._result = DrillResult(backup=backup.id, store=backup.store)
        vm = current_vm(ctx.node_ctx.state, backup.uuid)
        self._origin = (
            backup if vm is None else replace(backup, name=vm.name, labels=vm.spec.labels)
        )
        self.record = self._planned_record()

    def _planned_record(self) -> BackupOperationRecord:
        call, origin = self._ctx.call, self._origin
        record = restore_record(
            self._ctx, OperationKind.DRILL_BACKUP, origin, name=origin.name, tenant=origin.tenant
        )
        schedule = call.caller if call.transport == SCHEDULE_TRANSPORT else ""
        return replace(record, detached=True, request_id="", schedule=schedule)

    async def run(self, run: OperationRun[None]) -> None:
        """Do the drill.

        :raises BlixardError: if the drill fails, or cannot reach a result.
        """
        try:
            if (uuid := await self._restore(run)) is None:
                return
            await self._wait_for_boot(run)
            await self._run_command(run, uuid)
        except _DrillFailedError as failure:
            result = replace(self._result, message=str(failure)[:MESSAGE_MAX])
        else:
            checks = check_digests(self._request.console_text, self._request.command)
            result = passed_result(self._node_ctx.state, self._backup.uuid, self._result, checks)
        # The next step deletes the VM, whose record can disappear before its volumes do.
        vm = self._node_ctx.state.vm(temporary_name(run.id))
        volumes = [] if vm is None else [disk.volume for disk in vm.spec.disks]
        await run.advance(OperationState.COMPLETING, "removing the temporary VM", result)
        try:
            await save_finding(self._node_ctx.backups, self._backup, drill_finding(result))
        except BlixardError as error:
            run.notes = (f"the result is not saved in the backup store: {error.message}",)
        await self._wait_for_removal(temporary_name(run.id), volumes)
        if not result.passed:
            raise BlixardError(Code.FAILED_PRECONDITION, result.message)

    async def _restore(self, run: OperationRun[None]) -> str | None:
        """Restore and start the temporary VM, and return its UUID. Return None for a dry run."""
        node_ctx, backup = self._node_ctx, self._backup
        # The request ID belongs to the command that begins the operation.
        ctx = replace(self._ctx, call=replace(self._ctx.call, request_id=""), digest=lambda: "")
        try:
            async with (
                node_ctx.backup_ports.bulk.job(JobKind.RESTORE),
                node_ctx.backups.open_store(backup.store) as handle,
                noticing_deletion(handle, label_of(backup)),
            ):
                manifest = Manifest(backup, (await read_manifest(handle, backup)).body)
                plan = _DrillPlan(ctx, manifest, run.id, self._request.pool, self._origin)
                ctx.dry_run(plan.decide(node_ctx.state))
                if self._request.dry_run:
                    return None
                await run.begin(self.record, self._commit)
                self._result = replace(self._result, at_ms=node_ctx.now_ms(), operation=run.id)
                stopwatch = _Stopwatch()
                writer = RestoreWriter(
                    node_ctx, handle, plan.body, run.on_progress, plan.disk_pools
                )
                await writer.check()
                async with self._import_tracker.track_import():
                    await write_and_commit(
                        ctx, plan, writer, partial(run.advance, OperationState.TRANSFERRING)
                    )
        except CorruptDataError as error:
            damage = damaged_backup_error(backup, backup.store, f"the backup {error}")
            raise (_DrillFailedError(damage.message) if run.operation else damage) from error
        self._result = replace(self._result, restore_ms=stopwatch.elapsed_ms())
        return plan.uuid

    async def _commit(self, body: c.Body) -> None:
        await self._ctx.commit(lambda _: Decision(body=body))

    async def _wait_for_boot(self, run: OperationRun[None]) -> None:
        text, stopwatch = self._request.console_text, _Stopwatch()
        signs = {WaitCondition.CONSOLE: f"the console text {text!r}"} if text else {}
        if self._request.command or not text:
            signs[WaitCondition.AGENT] = "the guest agent"
        awaited = " and ".join(signs.values())
        await run.advance(OperationState.TRANSFERRING, f"waiting for {awaited}")
        request = r.WaitVmRequest(
            name=temporary_name(run.id),
            conditions=tuple(signs),
            console_text=text,
            timeout_seconds=self._timeout_seconds,
        )
        await wait_for_start(self._node_ctx, request.name)
        try:
            await wait_vm(self._node_ctx, request)
        except BlixardError as error:
            await check_host(self._node_ctx, request.name)
            if error.code is Code.DEADLINE_EXCEEDED:
                message = f"the guest did not boot: waited {self._timeout_seconds} s for {awaited}"
                raise _DrillFailedError(message) from error
            if error.code is Code.FAILED_PRECONDITION and error.field != "node":
                raise _DrillFailedError(f"the guest did not start: {error.message}") from error
            raise
        self._result = replace(self._result, boot_ms=stopwatch.elapsed_ms())

    async def _run_command(self, run: OperationRun[None], uuid: str) -> None:
        """Run the drill's command, if any.

        The output is discarded, because callers who may not read the guest's data see the result.
        """
        if not (argv := self._request.command):
            return
        await run.advance(OperationState.TRANSFERRING, f"running {argv[0]}")
        command = GuestCommand(argv=argv, timeout_seconds=self._timeout_seconds)
        try:
            async with aclosing(self._node_ctx.hypervisor().run_in_guest(uuid, command)) as outputs:
                (status,) = [item async for item in outputs if isinstance(item, GuestExit)]
        except BlixardError as error:
            await check_host(self._node_ctx, temporary_name(run.id))
            raise _DrillFailedError(f"the command {argv[0]} failed: {error.message}") from error
        if status.signal:
            raise _DrillFailedError(f"the command {argv[0]} was killed by signal {status.signal}")
        if status.exit_code:
            raise _DrillFailedError(f"the command {argv[0]} exited with code {status.exit_code}")

    async def _wait_for_removal(self, name: str, volumes: list[str]) -> None:
        node_ctx = self._node_ctx
        with suppress(TimeoutError):
            async with asyncio.timeout(REMOVAL_WAIT_SECONDS):
                async for _ in node_ctx.consensus.watch():
                    state = node_ctx.state
                    if state.vm(name) is None and not any(map(state.volumes.get, volumes)):
                        return


class _Stopwatch:
    def __init__(self) -> None:
        self._now = asyncio.get_running_loop().time
        self._began = self._now()

    def elapsed_ms(self) -> int:
        return max(1, round((self._now() - self._began) * 1000))
