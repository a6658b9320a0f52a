"""Begins a live restore: records the VM before its disks are copied."""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from blixard.backups import marks, pins
from blixard.backups.manifest import label_of
from blixard.backups.store_handle import StoreHandle
from blixard.images.blobs.stored import StoredImage
from blixard.model.errors import BlixardError
from blixard.model.live_copy import LiveCopyKind, LiveCopyStatus
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.services.backup.live_source import source_parameters
from blixard.services.backup.operations import RestoreSteps
from blixard.services.backup.restore_files import RestoreWriter
from blixard.services.backup.restore_plan import RestorePlan
from blixard.services.backup.selection import read_manifest
from blixard.services.base.context import CallContext
from blixard.services.staging.live_copy import LiveCopyStart
from blixard.state.cluster import ClusterState


class LiveRestore:
    """The start of one live restore. Methods raise `CorruptDataError` for a damaged backup."""

    def __init__(
        self, ctx: CallContext, plan: RestorePlan, handle: StoreHandle, writer: RestoreWriter
    ) -> None:
        self._ctx, self._plan, self._handle, self._writer = ctx, plan, handle, writer
        backup, self._label = plan.backup, label_of(plan.backup)
        status = LiveCopyStatus(LiveCopyKind.RESTORE, f"backup {backup.id} in {backup.store}")
        self._start = LiveCopyStart(ctx, status, source_parameters(backup, plan.body))
        self._image: StoredImage | None = None

    async def check(self, *, thorough: bool) -> None:
        """Check the restore. The block lists are read only if needed, because that takes long."""
        state = self._ctx.node_ctx.state
        body = self._start.command(state, self._decide(state))
        self._ctx.dry_run(body)
        if body.vm.image:
            self._image = await self._ctx.node_ctx.images.get(body.image.sha256)
        damage = await self._handle.run(lambda s: marks.backup_damage(s.directory, self._label))
        if thorough or damage or not await self._writer.certainly_fits():
            await self._writer.check()

    async def commit(self, steps: RestoreSteps) -> Outcome:
        """Pin the backup, and record the VM."""
        plan, handle, label, start = self._plan, self._handle, self._label, self._start
        boot_state = await self._writer.read_boot_state(plan.spec)
        await steps.before_commit()
        is_pinned = await handle.run(lambda store: pins.pin(store.directory, label, start.id))
        try:
            await handle.run(lambda store: pins.check_no_deletion(store.directory, label))
            await read_manifest(handle, plan.backup)  # A deletion may have preceded the pin.
            memo = plan.backup.id.encode()
            outcome = await start.commit(self._decide, boot_state=boot_state, memo=memo)
        finally:
            if not start.may_be_committed:
                with suppress(BlixardError):  # The pin then expires.
                    await handle.run(lambda store: pins.unpin(store.directory, label, start.id))
        if not is_pinned:
            plan.warnings += (
                f"store {plan.backup.store} cannot be written, so other clusters do not know that "
                f"backup {label.id} is in use: make sure that none deletes it during the restore",
            )
        return outcome

    def _decide(self, state: ClusterState) -> c.ImportVm:
        body = self._plan.decide(state, self._image)
        return body if self._image else replace(body, image=replace(body.image, holders=()))
