"""Implements RestoreVm, which restores a backup as a new VM or in place of an existing VM.

The restored files are first written to this node in full. One command then records the restore.
Until then, no file of an existing VM is touched. Afterwards the control loop for the VM replaces
the old files with the restored files (see `blixard.reconcile.vm.restore`).

A live restore records the VM first: see `blixard.services.backup.live_restore`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from functools import partial

import msgspec
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.backups.manifest import Manifest, label_of
from blixard.backups.packs import CorruptDataError
from blixard.hypervisor.bulk.budget import JobKind
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.operation import OperationKind
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.model.syntax.validate import shown
from blixard.model.vm import Power, VmSpec
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.operations import OperationRun
from blixard.reconcile.pools.foreign_snapshots import refuse_foreign_snapshots
from blixard.reconcile.vm.disk_locks import describe_foreign_use
from blixard.scheduler.backup.restore_kind import is_copy, vm_to_replace
from blixard.security import secretbox
from blixard.services.backup.live_restore import LiveRestore
from blixard.services.backup.operations import (
    RestoreSteps,
    call_key,
    progress_items,
    restore_record,
)
from blixard.services.backup.restore_files import ReplacedDisks, RestoreWriter
from blixard.services.backup.restore_plan import RestorePlan
from blixard.services.backup.selection import (
    damaged_backup_error,
    noticing_deletion,
    read_manifest,
    recording_damage,
    select_backup,
)
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.importing.register import created_vm
from blixard.services.replication.fencing import Fence, fence_for_restore
from blixard.services.views import records as views
from blixard.state.pools.ceph_clients import blocklisted_disks
from blixard.state.pools.disks import StoredDisk, access_blocker, disks_of


class RestoreService:
    """The RestoreVm handler.

    :param import_tracker: protects the restored image's file from the cleanup that removes files
        without an image record.
    """

    def __init__(self, import_tracker: ImportTracker) -> None:
        self._import_tracker = import_tracker

    async def restore_vm(
        self, ctx: CallContext, request: r.RestoreVmRequest
    ) -> AsyncIterator[r.RestoreVmProgress]:
        """Restore a VM, and stream the progress followed by the VM."""
        if (stored_outcome := ctx.stored_outcome()) is not None:
            vm = created_vm(ctx.node_ctx, stored_outcome, request.new_name or request.name)
            yield r.RestoreVmProgress(vm=vm, backup=stored_outcome.memo.decode())
            return
        if request.live and request.power is None:
            request = replace(request, power=Power.RUNNING)
        target = vm_to_replace(ctx.node_ctx.state, request)
        if request.keep_volumes and (target is None or request.host_is_off):
            raise invalid("keep_volumes", "requires replace, and a VM on a reachable node")
        if request.discard_disks and (not request.replace or request.host_is_off):
            raise invalid("discard_disks", "requires replace, and a VM on a reachable node")
        ctx, backup, warnings, explanation = await select_backup(
            ctx,
            request.store,
            request.name,
            request.backup,
            overwrites=target,
            tenant=request.tenant,
        )
        fence = await fence_for_restore(ctx, request)
        name = request.new_name or request.name
        tenant = target.owner if target else request.tenant or backup.tenant
        record = restore_record(ctx, OperationKind.RESTORE_VM, backup, name=name, tenant=tenant)

        async def restore(run: OperationRun[r.RestoreVmProgress]) -> r.RestoreVmProgress:
            try:
                steps = RestoreSteps.of(ctx, run, record)
                last = await self._restore(ctx, request, backup, fence, target, steps)
            except CorruptDataError as error:
                raise damaged_backup_error(backup, backup.store, f"the backup {error}") from error
            run.notes = (*last.warnings, *warnings)
            return replace(last, warnings=run.notes, operation=run.operation, selection=explanation)

        run = ctx.node_ctx.backup_ports.operations.start(call_key(ctx), restore)
        items = progress_items(run, r.RestoreVmProgress, detach=request.detach)
        async with aclosing(items):
            async for item in items:
                yield item
        yield run.task.result()

    async def _restore(
        self,
        ctx: CallContext,
        request: r.RestoreVmRequest,
        backup: VmBackup,
        fence: Fence | None,
        target: VmRecord | None,
        steps: RestoreSteps,
    ) -> r.RestoreVmProgress:
        node_ctx = ctx.node_ctx
        async with (
            node_ctx.backup_ports.bulk.job(JobKind.RESTORE),
            node_ctx.backups.open_store(backup.store) as handle,
            recording_damage(handle, label_of(backup)),
            noticing_deletion(handle, label_of(backup)),
        ):
            manifest = await read_manifest(handle, backup)
            spec = decode_spec(manifest)
            # Any other VM has another instance ID, so cloud-init would run the user-data again.
            if (target or backup).uuid == backup.uuid and not is_copy(
                node_ctx.state, request, backup
            ):
                spec = replace(
                    spec, user_data=await _decrypt_user_data(node_ctx, request, manifest)
                )
            if request.keep_volumes:
                spec = replace(spec, disks=())
                manifest = Manifest(backup, replace(manifest.body, volumes=()))
            _check_same_target(node_ctx, request, target)
            restore_plan = RestorePlan(ctx, request, Manifest(backup, manifest.body), spec, fence)
            await restore_plan.keep_logins()
            planned = ctx.dry_run(restore_plan.decide(node_ctx.state))
            planned_vm = planned.vms[restore_plan.uuid]
            await _check_no_orphaned_files(node_ctx, restore_plan)
            await _check_replaced_disks(node_ctx, planned_vm)
            writer = RestoreWriter(
                node_ctx,
                handle,
                restore_plan.body,
                steps.progress,
                restore_plan.disk_pools,
                steps.is_cancelled,
                ReplacedDisks(_replaced_disks(node_ctx, planned_vm), request.discard_disks),
            )
            live = LiveRestore(ctx, restore_plan, handle, writer) if request.live else None
            await (live.check(thorough=request.dry_run) if live else writer.check())
            if request.dry_run:
                vm = replace(
                    views.vm(planned_vm, node_ctx.visible_part(planned)),
                    uuid="" if restore_plan.is_new else restore_plan.uuid,
                )
                return r.RestoreVmProgress(vm=vm, backup=backup.id, warnings=restore_plan.warnings)
            await steps.begin()
            async with self._import_tracker.track_import():
                if live is not None:
                    outcome = await live.commit(steps)
                else:
                    outcome = await write_and_commit(ctx, restore_plan, writer, steps.before_commit)
        vm = created_vm(node_ctx, outcome, planned_vm.name)
        return r.RestoreVmProgress(vm=vm, backup=backup.id, warnings=restore_plan.warnings)


async def write_and_commit(
    ctx: CallContext,
    restore_plan: RestorePlan,
    writer: RestoreWriter,
    before_commit: Callable[[], Awaitable[None]],
) -> Outcome:
    """Write the VM's files, and commit the command that records the VM."""
    node_ctx = ctx.node_ctx
    async with AsyncExitStack() as stack:
        stage = await stack.enter_async_context(
            writer.stage(restore_plan.staging_id, restore_plan.volume_uuids)
        )
        restore_plan.staging_id = stage.staging.id
        restore_plan.volume_uuids = list(stage.journal.volumes)
        stored = await writer.import_image(stage)
        await stack.enter_async_context(
            node_ctx.image_ports.image_replicas.hold_imported(stored.sha256)
        )
        # The import may have brought back a replica that this node had reported as missing.
        await node_ctx.image_ports.health.report(stored.sha256, damaged=False)
        await writer.write_disks(stage, restore_plan.spec)
        await before_commit()
        memo = restore_plan.backup.id.encode()
        outcome = await stage.commit(
            partial(
                ctx.commit,
                lambda state: Decision(body=restore_plan.decide(state, stored), memo=memo),
            )
        )
    assert outcome is not None, "a restore always proposes a command"
    return outcome


def _check_same_target(
    node_ctx: NodeContext, request: r.RestoreVmRequest, target: VmRecord | None
) -> None:
    """Raise if the name of the VM to replace now belongs to a VM other than `target`."""
    current = vm_to_replace(node_ctx.state, request)
    if current is not None and (target is None or target.uuid != current.uuid):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"another VM was given the name {current.name} while the backup store was being read: "
            "try again",
            field="replace",
        )


def decode_spec(manifest: Manifest) -> VmSpec:
    """Return the spec of a backup's VM.

    :raises CorruptDataError: if this version cannot use the spec.
    """
    try:
        spec = msgspec.convert(manifest.body.spec_fields(), VmSpec)
        manifest.body.layout()
    except msgspec.ValidationError as error:
        raise CorruptDataError(
            f"contains a VM spec from a newer version: {shown(str(error))}"
        ) from error
    if tuple(disk.volume for disk in spec.disks if disk.is_backed_up) != manifest.backup.volumes:
        raise CorruptDataError("contains volumes that do not match its VM spec")
    return spec


async def _decrypt_user_data(
    node_ctx: NodeContext, request: r.RestoreVmRequest, manifest: Manifest
) -> str:
    sealed = manifest.body.user_data
    if request.without_user_data:
        return ""
    if sealed is None:
        return manifest.body.user_data_text or ""
    box: secretbox.SecretBox | None = node_ctx.secrets
    key_error = ""
    if sealed.key_id != node_ctx.secrets.key_id:
        try:
            box = await in_thread(
                partial(secretbox.find_box, node_ctx.backups.old_keys, sealed.key_id)
            )
        except BlixardError as error:
            box, key_error = (
                None,
                f" (the keys configured there could not be used: {error.message})",
            )
    if box is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the user-data in backup {manifest.backup.id} was encrypted by another cluster, with "
            f"key {shown(sealed.key_id)}: copy that cluster's file pki/{secretbox.KEY_FILE} to "
            f"{node_ctx.node}, and list it in that node's setting backup.old_keys{key_error}; or "
            "restore the VM without its user-data, which a guest that keeps its identity does "
            "not read again",
            field="without_user_data",
        )
    return box.open(sealed, user_data_of(manifest.backup.uuid))


def _replaced_disks(node_ctx: NodeContext, planned_vm: VmRecord) -> list[StoredDisk]:
    """Return the disks of this node that the restore replaces."""
    old = node_ctx.state.vms.get(planned_vm.uuid)
    if old is None or old.node != node_ctx.node or not planned_vm.restoring:
        return []
    uuids = {old.uuid, *planned_vm.restoring.volumes}
    return [disk for disk in disks_of(node_ctx.state, old) if disk.ref.uuid in uuids]


async def _check_replaced_disks(node_ctx: NodeContext, planned_vm: VmRecord) -> None:
    """Refuse to replace a disk that has an operator's snapshots, or that another host uses."""
    state = node_ctx.state
    if (old := state.vms.get(planned_vm.uuid)) is None or not planned_vm.restoring:
        return
    own = {snapshot.name for snapshot in old.kept_snapshots}
    replaced = [
        disk
        for disk in disks_of(state, old)
        if disk.ref.uuid in {old.uuid, *planned_vm.restoring.volumes}
        # A pool that is lost must not prevent the restore.
        if not access_blocker(state, [disk.location.pool], node_ctx.node)
    ]
    await refuse_foreign_snapshots(
        node_ctx.hypervisor(),
        node_ctx.disk_paths,
        replaced,
        "the restore",
        lambda name: name not in own,
    )
    if old.node != node_ctx.node:  # The caller has confirmed that the VM's host is off.
        return
    images = [disk for disk in blocklisted_disks(state, old) if disk in replaced]
    if images and (use := await describe_foreign_use(node_ctx.guest_ports().pools, state, images)):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{use}, and may have newer data than the backup: shut down the guest or end the "
            "program on that host, or restore under a new name",
            field="replace",
            reason=Reason.DISK_LOCKED,
        )


async def _check_no_orphaned_files(node_ctx: NodeContext, restore_plan: RestorePlan) -> None:
    """Reject the restore if this node has leftover files of a VM with the same UUID."""
    directory = node_ctx.files.vm(restore_plan.uuid).directory
    record = node_ctx.state_machine.state.vms.get(restore_plan.uuid)
    if (record is None or record.node != node_ctx.node) and await in_thread(directory.exists):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{node_ctx.node} still has files of this VM in {directory}: restore the VM on another "
            "node, or remove the files first; 'blixard vm adopt --list' shows orphaned VMs",
            field="keep_identity",
        )
    pool = restore_plan.disk_pools[0]
    if not pool or (
        record is not None and pool in {record.location.pool, record.location.obsolete}
    ):
        return
    disk = str(node_ctx.disk_paths.disk_layout(pool).root_disk(restore_plan.uuid))
    if await node_ctx.hypervisor().storage(disk).exists(disk):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"pool {pool} still has a disk of this VM: move {disk} away, or choose another pool",
            field="pool",
        )
