"""Implements RestoreVm, which restores a backup as a new VM or in place of an existing VM.

All files are complete on this node before a single command records the restore. Until then, no file
of an existing VM is touched. Afterwards the VM's worker swaps the files (see
`blixard.reconcile.vm.restore`).
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from functools import partial

import msgspec
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.backups.manifest import Manifest
from blixard.backups.packs import Damaged
from blixard.images.blobs.verify import Progress
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.record import Outcome, VmRecord
from blixard.model.secret import user_data_of
from blixard.model.validate import shown
from blixard.model.vm import VmSpec
from blixard.model.vm_backup import VmBackup, relabelled
from blixard.model.vm_backup_commands import BACKUPS_LEVEL
from blixard.security import secretbox
from blixard.services.backup.fencing import Fence, fence_for_restore
from blixard.services.backup.restore_files import Unpacking, staged
from blixard.services.backup.restore_plan import Return
from blixard.services.backup.selection import read_manifest, select, unusable
from blixard.services.base.context import Decision, Request
from blixard.services.base.node_context import Core
from blixard.services.base.resources import current_vm, labels_of
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.images.progress import Finished, watched
from blixard.services.importing.register import made_by
from blixard.services.views import records as views


class RestoreService:
    """The RestoreVm handler. `arrivals` protects the restored image until it has a record."""

    def __init__(self, arrivals: Arrivals) -> None:
        self._arrivals = arrivals

    async def restore_vm(
        self, ctx: Request, request: r.RestoreVmRequest
    ) -> AsyncIterator[r.RestoreVmProgress]:
        """Restore a VM, and stream the progress followed by the VM."""
        if (known := ctx.repeated()) is not None:
            vm = made_by(ctx.core, known, request.new_name or request.name)
            yield r.RestoreVmProgress(vm=vm, backup=known.memo.decode())
            return
        ctx.check_level(BACKUPS_LEVEL)
        target = ctx.core.state.vm(request.new_name or request.name) if request.replace else None
        ctx, backup, warnings = await select(
            ctx, request.store, request.name, request.backup, overwrites=target
        )
        warnings += _label_warnings(ctx.core, request, backup, target)
        fence = await fence_for_restore(ctx, request)
        restore = partial(self._restore, ctx, request, backup, fence, target)
        items = watched(restore, name=f"restore {backup.name}", total_bytes=0)
        try:
            async with aclosing(items):
                async for item in items:
                    if isinstance(item, Finished):
                        yield replace(item.result, warnings=(*item.result.warnings, *warnings))
                    else:
                        yield r.RestoreVmProgress(done_bytes=item[0], total_bytes=item[1])
        except Damaged as error:
            raise unusable(backup.id, backup.name, f"the backup {error}") from error

    async def _restore(
        self,
        ctx: Request,
        request: r.RestoreVmRequest,
        backup: VmBackup,
        fence: Fence | None,
        target: VmRecord | None,
        progress: Progress,
    ) -> r.RestoreVmProgress:
        core = ctx.core
        async with core.backups.visit(backup.store) as visit:
            found = await read_manifest(visit, backup)
            spec = replace(_spec(found), user_data=await _user_data(core, request, found))
            labels = relabelled(spec.labels, request.new_labels, request.drop_labels)
            spec = replace(spec, labels=labels)
            _check_same_target(core, request, target)
            back = Return(ctx, request, Manifest(backup, found.body), spec, fence)
            foreseen = ctx.rehearse(back.decide(core.state)).vms[back.uuid]
            await _check_place(core, back)
            unpacking = Unpacking(core, visit, found.body, progress)
            await unpacking.check()
            if request.dry_run:
                vm = replace(views.vm(foreseen, core.state), uuid="" if back.is_new else back.uuid)
                return r.RestoreVmProgress(vm=vm, backup=backup.id, warnings=back.warnings)
            async with self._arrivals.importing():
                outcome = await _bring(ctx, back, unpacking)
        vm = made_by(core, outcome, foreseen.name)
        return r.RestoreVmProgress(vm=vm, backup=backup.id, warnings=back.warnings)


async def _bring(ctx: Request, back: Return, unpacking: Unpacking) -> Outcome:
    core = ctx.core
    stored = await unpacking.image()
    async with core.image_ports.copies.keep(stored.sha256), staged(core, back.staging_id) as stage:
        await unpacking.disks(stage.staging, back.volume_uuids, back.spec)
        memo = back.backup.id.encode()
        outcome = await stage.commit(
            partial(ctx.commit, lambda state: Decision(body=back.decide(state, stored), memo=memo))
        )
    assert outcome is not None, "a restore always proposes a command"
    return outcome


def _label_warnings(
    core: Core, request: r.RestoreVmRequest, backup: VmBackup, target: VmRecord | None
) -> tuple[str, ...]:
    """Warn if a VM other than the original inherits labels: selectors then match that VM too."""
    name = request.new_name or request.name
    if target is not None:
        is_original = target.uuid == backup.uuid
    else:
        succeeds_it = name == backup.name and current_vm(core.state, backup.uuid) is None
        is_original = request.keep_identity or succeeds_it
    inherited = relabelled(backup.labels, {}, (*request.drop_labels, *request.new_labels))
    if is_original or not inherited:
        return ()
    return (
        f"VM {name} keeps the backup's labels {', '.join(labels_of(inherited))}: schedules, "
        "inventory groups and VM sets that select by these labels will include the VM, and a set "
        "with purge will delete it. To avoid that, drop or set labels in the restore",
    )


def _check_same_target(core: Core, request: r.RestoreVmRequest, target: VmRecord | None) -> None:
    """Check that no other VM took the name since the backup was selected for `target`."""
    current = core.state.vm(request.new_name or request.name) if request.replace else None
    if current is not None and (target is None or target.uuid != current.uuid):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"another VM was given the name {current.name} while the backup store was being read: "
            "try again",
            field="replace",
        )


def _spec(found: Manifest) -> VmSpec:
    try:
        spec = msgspec.convert(found.body.spec, VmSpec)
    except msgspec.ValidationError as error:
        raise Damaged(f"contains a VM spec from a newer version: {shown(str(error))}") from error
    if tuple(disk.volume for disk in spec.disks) != found.backup.volumes:
        raise Damaged("contains volumes that do not match its VM spec")
    return spec


async def _user_data(core: Core, request: r.RestoreVmRequest, found: Manifest) -> str:
    sealed = found.body.user_data
    if sealed is None or request.without_user_data:
        return ""
    box: secretbox.SecretBox | None = core.secrets
    why_not = ""
    if sealed.key_id != core.secrets.key_id:
        try:
            box = await in_thread(partial(secretbox.find_box, core.backups.old_keys, sealed.key_id))
        except BlixardError as error:
            box, why_not = None, f" (the keys configured there could not be used: {error.message})"
    if box is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the user-data in backup {found.backup.id} was encrypted by another cluster, with "
            f"key {shown(sealed.key_id)}: copy that cluster's file pki/{secretbox.KEY_FILE} to "
            f"{core.node}, and list it in that node's setting backup.old_keys{why_not}; or "
            "restore the VM without its user-data, which a guest that keeps its identity does "
            "not read again",
            field="without_user_data",
        )
    return box.open(sealed, user_data_of(found.backup.uuid))


async def _check_place(core: Core, back: Return) -> None:
    """Reject the restore if files of an orphaned VM with the same UUID are still on this node."""
    directory = core.files.vm(back.uuid).directory
    known = core.machine.state.vms.get(back.uuid)
    if (known is None or known.node != core.node) and await in_thread(directory.exists):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{core.node} still has files of this VM in {directory}: restore the VM on another "
            "node, or remove the files first; 'blixard vm adopt --list' shows orphaned VMs",
            field="keep_identity",
        )
