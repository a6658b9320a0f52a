"""Implements the methods that create, delete, revert to, list and wait for VM snapshots."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.vm import Power, SnapshotState
from blixard.scheduler.vm import address_conflicts
from blixard.scheduler.vm.revert import revert_warnings
from blixard.scheduler.vm.update import revert_pending_error
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.vm.live_copy import describe_live_copy
from blixard.state.vm.snapshots import find_snapshot


class SnapshotService:
    """The snapshot handlers. Each method takes the call's context and a validated request.

    A change is acknowledged once it is committed. The VM's node then carries it out.
    """

    async def create_vm_snapshot(
        self, ctx: CallContext, request: r.CreateVmSnapshotRequest
    ) -> r.VmSnapshotReply:
        """Request a snapshot.

        Fails with ALREADY_EXISTS if another snapshot has the name. The name of a failed snapshot
        can be reused.
        """

        def decide(state: ClusterState) -> c.Body | None:
            record = require_undeleted_vm(state, request.name)
            return c.CreateVmSnapshot(
                uuid=record.uuid,
                expect_revision=record.revision,
                name=request.snapshot,
                description=request.description,
                disk_only=request.disk_only or UNSET,
            )

        return await _commit(ctx, request, decide)

    async def delete_vm_snapshot(
        self, ctx: CallContext, request: r.DeleteVmSnapshotRequest
    ) -> r.VmSnapshotReply:
        """Request deletion of a snapshot. Does nothing if it is already being deleted."""

        def decide(state: ClusterState) -> c.Body | None:
            record = require_undeleted_vm(state, request.name)
            if require_snapshot(record, request.snapshot).state is SnapshotState.DELETING:
                return None
            return c.DeleteVmSnapshot(
                uuid=record.uuid, expect_revision=record.revision, name=request.snapshot
            )

        return await _commit(ctx, request, decide)

    async def revert_vm_snapshot(
        self, ctx: CallContext, request: r.RevertVmSnapshotRequest
    ) -> r.VmSnapshotReply:
        """Request a revert to a snapshot. Does nothing if the same revert is pending."""
        warnings: tuple[str, ...] = ()

        def decide(state: ClusterState) -> c.Body | None:
            nonlocal warnings
            record = require_undeleted_vm(state, request.name)
            snapshot = require_snapshot(record, request.snapshot)
            power = request.power or snapshot.power
            if (pending := record.reverting_to) is not None:
                if (pending.snapshot, record.power) == (snapshot.name, power):
                    return None
                raise revert_pending_error(record, pending.snapshot)
            if power is not Power.STOPPED:
                if snapshot.memory:
                    address_conflicts.check_revert(state, record, snapshot.name)
                if record.power is Power.STOPPED:
                    address_conflicts.check_start(state, record)
            warnings = tuple(revert_warnings(record, snapshot, power))
            return c.RevertVm(
                uuid=record.uuid,
                expect_revision=record.revision,
                snapshot=snapshot.name,
                power=power,
            )

        reply = await _commit(ctx, request, decide)
        return replace(reply, warnings=warnings)

    async def list_vm_snapshots(
        self, ctx: CallContext, request: r.ListVmSnapshotsRequest
    ) -> r.ListVmSnapshotsReply:
        """List a VM's snapshots, oldest first."""
        record = ctx.node_ctx.vm(request.name)
        return r.ListVmSnapshotsReply(
            snapshots=tuple(views.snapshot(record, snapshot) for snapshot in record.kept_snapshots),
            reverting_to=views.vm(record, ctx.node_ctx.state).reverting_to,
        )

    async def wait_vm_snapshot(
        self, ctx: CallContext, request: r.WaitVmSnapshotRequest
    ) -> r.VmSnapshotReply:
        """Wait until no operation on a snapshot is in progress.

        :raises BlixardError: the error of a failed snapshot operation; DEADLINE_EXCEEDED after the
            timeout; NOT_FOUND if the VM was deleted.
        """
        waiter = _SnapshotWaiter(ctx.node_ctx, request)
        if not waiter.is_done():
            try:
                async with asyncio.timeout(request.timeout_seconds):
                    await waiter.run()
            except TimeoutError as error:
                raise waiter.timeout_error() from error
        return _reply(ctx.node_ctx, waiter.uuid, request.snapshot, changed=False)


class _SnapshotWaiter:
    """The state of one WaitVmSnapshot call: the VM, and the operation last seen in progress."""

    def __init__(self, node_ctx: NodeContext, request: r.WaitVmSnapshotRequest) -> None:
        self._node_ctx = node_ctx
        self._request = request
        self._activity = ""
        self.uuid = node_ctx.vm(request.name).uuid  # a new VM with the same name is a different VM

    async def run(self) -> None:
        """Check after each state change until no operation is in progress."""
        async for _ in self._node_ctx.consensus.watch():
            if self.is_done():
                return
        raise BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)

    def is_done(self) -> bool:
        """Return whether the wait is over.

        :raises BlixardError: see `wait_vm_snapshot`.
        """
        record = self._node_ctx.state.vms.get(self.uuid)
        if record is None:
            message = f"VM {self._request.name} was deleted during the wait"
            raise BlixardError(Code.NOT_FOUND, message, field="name")
        self._activity = snapshot_activity(record, self._request.snapshot)
        return not self._activity

    def timeout_error(self) -> BlixardError:
        """Return the error for a timeout."""
        record = self._node_ctx.state.vms.get(self.uuid)
        cause = describe_live_copy(record) if record else ""
        return BlixardError(
            Code.DEADLINE_EXCEEDED,
            f"snapshot {self._request.snapshot} of VM {self._request.name} was still "
            f"{self._activity} after {self._request.timeout_seconds:g} s"
            + (f" ({cause})" if cause else ""),
        )


def require_undeleted_vm(state: ClusterState, name: str) -> VmRecord:
    """Return the named VM.

    :raises BlixardError: if it does not exist or is being deleted.
    """
    record = state.vm(name)
    if record is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field="name")
    if record.deleting:
        raise BlixardError(Code.FAILED_PRECONDITION, f"VM {name} is being deleted", field="name")
    return record


def require_snapshot(record: VmRecord, name: str) -> SnapshotRecord:
    """Return a VM's snapshot by name.

    :raises BlixardError: NOT_FOUND.
    """
    match = find_snapshot(record, name)
    if match is None:
        names = ", ".join(snapshot.name for snapshot in record.kept_snapshots) or "none"
        raise BlixardError(
            Code.NOT_FOUND,
            f"VM {record.name} has no snapshot {name} (snapshots: {names})",
            field="snapshot",
        )
    return match


def snapshot_activity(record: VmRecord, name: str) -> str:
    """Describe the operation in progress on a snapshot; return '' if there is none.

    :raises BlixardError: if the most recent operation failed.
    """
    snapshot = find_snapshot(record, name)
    if snapshot is None:
        return ""
    if snapshot.state in {SnapshotState.CREATING, SnapshotState.DELETING}:
        return snapshot.state.value
    if record.reverting_to is not None and record.reverting_to.snapshot == name:
        return "being reverted to"
    if snapshot.code is not None:
        raise BlixardError(snapshot.code, snapshot.message, field="snapshot")
    return ""


async def _commit(
    ctx: CallContext,
    request: r.CreateVmSnapshotRequest | r.DeleteVmSnapshotRequest | r.RevertVmSnapshotRequest,
    decide: Callable[[ClusterState], c.Body | None],
) -> r.VmSnapshotReply:
    """Commit the decision. A dry run fails as the real call would, but changes nothing."""
    if request.dry_run:
        body = decide(ctx.node_ctx.state)
        ctx.dry_run(body)
        uuid = require_undeleted_vm(ctx.node_ctx.state, request.name).uuid
        return _reply(ctx.node_ctx, uuid, request.snapshot, changed=body is not None)
    outcome = await ctx.commit(lambda state: Decision(body=decide(state)))
    uuid = (
        require_undeleted_vm(ctx.node_ctx.state, request.name).uuid
        if outcome is None
        else outcome.key
    )
    return _reply(ctx.node_ctx, uuid, request.snapshot, changed=outcome is not None)


def _reply(node_ctx: NodeContext, uuid: str, snapshot: str, *, changed: bool) -> r.VmSnapshotReply:
    record = node_ctx.state.vms.get(uuid)
    snapshot_record = None if record is None else find_snapshot(record, snapshot)
    return r.VmSnapshotReply(
        changed=changed,
        snapshot=views.snapshot(record, snapshot_record) if record and snapshot_record else None,
        vm=None if record is None else views.vm(record, node_ctx.state),
    )
