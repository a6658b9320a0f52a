"""Implements the methods that create, delete, revert to, list and wait for VM snapshots."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.model.snapshot import SnapshotRecord
from blixard.model.vm import SnapshotState
from blixard.scheduler.vm.update import reverting
from blixard.services.base.context import Decision, Request
from blixard.services.base.node_context import Core
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.vm.snapshots import find


class SnapshotService:
    """The snapshot handlers. Each method takes the call's context and a validated request.

    A change is acknowledged once it is committed. The VM's node then carries it out.
    """

    async def create_vm_snapshot(
        self, ctx: Request, request: r.CreateVmSnapshotRequest
    ) -> r.VmSnapshotReply:
        """Request a snapshot. Fails with ALREADY_EXISTS if a non-failed snapshot has the name."""

        def decide(state: ClusterState) -> c.Body | None:
            record = living(state, request.name)
            return c.CreateVmSnapshot(
                uuid=record.uuid,
                expect_revision=record.revision,
                name=request.snapshot,
                description=request.description,
            )

        return await _carry_out(ctx, request, decide)

    async def delete_vm_snapshot(
        self, ctx: Request, request: r.DeleteVmSnapshotRequest
    ) -> r.VmSnapshotReply:
        """Request deletion of a snapshot. Does nothing if it is already being deleted."""

        def decide(state: ClusterState) -> c.Body | None:
            record = living(state, request.name)
            if known(record, request.snapshot).state is SnapshotState.DELETING:
                return None
            return c.DeleteVmSnapshot(
                uuid=record.uuid, expect_revision=record.revision, name=request.snapshot
            )

        return await _carry_out(ctx, request, decide)

    async def revert_vm_snapshot(
        self, ctx: Request, request: r.RevertVmSnapshotRequest
    ) -> r.VmSnapshotReply:
        """Request a revert to a snapshot. Does nothing if the same revert is pending."""

        def decide(state: ClusterState) -> c.Body | None:
            record = living(state, request.name)
            snapshot = known(record, request.snapshot)
            power = request.power or snapshot.power
            if (pending := record.reverting_to) is not None:
                if (pending.snapshot, record.power) == (snapshot.name, power):
                    return None
                raise reverting(record, pending.snapshot)
            return c.RevertVm(
                uuid=record.uuid,
                expect_revision=record.revision,
                snapshot=snapshot.name,
                power=power,
            )

        return await _carry_out(ctx, request, decide)

    async def list_vm_snapshots(
        self, ctx: Request, request: r.ListVmSnapshotsRequest
    ) -> r.ListVmSnapshotsReply:
        """List a VM's snapshots, oldest first."""
        record = ctx.core.vm(request.name)
        return r.ListVmSnapshotsReply(
            snapshots=tuple(views.snapshot(snapshot) for snapshot in record.kept_snapshots),
            reverting_to=views.vm(record, ctx.core.state).reverting_to,
        )

    async def wait_vm_snapshot(
        self, ctx: Request, request: r.WaitVmSnapshotRequest
    ) -> r.VmSnapshotReply:
        """Wait until no operation on a snapshot is in progress.

        :raises BlixardError: the error of a failed snapshot operation; DEADLINE_EXCEEDED after the
            timeout; NOT_FOUND if the VM was deleted.
        """
        waiting = _Waiting(ctx.core, request)
        if not waiting.over():
            try:
                async with asyncio.timeout(request.timeout_seconds):
                    await waiting.run()
            except TimeoutError as error:
                raise waiting.too_late() from error
        return _reply(ctx.core, waiting.uuid, request.snapshot, changed=False)


class _Waiting:
    """The state of one WaitVmSnapshot call: the VM, and the operation last seen in progress."""

    def __init__(self, core: Core, request: r.WaitVmSnapshotRequest) -> None:
        self._core = core
        self._request = request
        self._under_way = ""
        self.uuid = core.vm(request.name).uuid  # a new VM with the same name is a different VM

    async def run(self) -> None:
        """Check after each state change until no operation is in progress."""
        async for _ in self._core.consensus.watch():
            if self.over():
                return
        raise BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)

    def over(self) -> bool:
        """Return whether the wait is over. :raises BlixardError: see `wait_vm_snapshot`."""
        record = self._core.state.vms.get(self.uuid)
        if record is None:
            message = f"VM {self._request.name} was deleted during the wait"
            raise BlixardError(Code.NOT_FOUND, message, field="name")
        self._under_way = under_way(record, self._request.snapshot)
        return not self._under_way

    def too_late(self) -> BlixardError:
        """Return the error for a timeout."""
        return BlixardError(
            Code.DEADLINE_EXCEEDED,
            f"snapshot {self._request.snapshot} of VM {self._request.name} was still "
            f"{self._under_way} after {self._request.timeout_seconds:g} s",
        )


def living(state: ClusterState, name: str) -> VmRecord:
    """Return the named VM. :raises BlixardError: if it does not exist or is being deleted."""
    record = state.vm(name)
    if record is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field="name")
    if record.deleting:
        raise BlixardError(Code.FAILED_PRECONDITION, f"VM {name} is being deleted", field="name")
    return record


def known(record: VmRecord, name: str) -> SnapshotRecord:
    """Return a VM's snapshot by name. :raises BlixardError: NOT_FOUND."""
    found = find(record, name)
    if found is None:
        have = ", ".join(snapshot.name for snapshot in record.kept_snapshots) or "none"
        raise BlixardError(
            Code.NOT_FOUND,
            f"VM {record.name} has no snapshot {name} (snapshots: {have})",
            field="snapshot",
        )
    return found


def under_way(record: VmRecord, name: str) -> str:
    """Describe the operation in progress on a snapshot; return '' if there is none.

    :raises BlixardError: if the most recent operation failed.
    """
    snapshot = find(record, name)
    if snapshot is None:
        return ""
    if snapshot.state in {SnapshotState.CREATING, SnapshotState.DELETING}:
        return snapshot.state.value
    if record.reverting_to is not None and record.reverting_to.snapshot == name:
        return "being reverted to"
    if snapshot.code is not None:
        raise BlixardError(snapshot.code, snapshot.message, field="snapshot")
    return ""


async def _carry_out(
    ctx: Request,
    request: r.CreateVmSnapshotRequest | r.DeleteVmSnapshotRequest | r.RevertVmSnapshotRequest,
    decide: Callable[[ClusterState], c.Body | None],
) -> r.VmSnapshotReply:
    """Commit the decision. A dry run fails as the real call would, but changes nothing."""
    if request.dry_run:
        body = decide(ctx.core.state)
        ctx.rehearse(body)
        uuid = living(ctx.core.state, request.name).uuid
        return _reply(ctx.core, uuid, request.snapshot, changed=body is not None)
    outcome = await ctx.commit(lambda state: Decision(body=decide(state)))
    uuid = living(ctx.core.state, request.name).uuid if outcome is None else outcome.key
    return _reply(ctx.core, uuid, request.snapshot, changed=outcome is not None)


def _reply(core: Core, uuid: str, snapshot: str, *, changed: bool) -> r.VmSnapshotReply:
    record = core.state.vms.get(uuid)
    found = None if record is None else find(record, snapshot)
    return r.VmSnapshotReply(
        changed=changed,
        snapshot=None if found is None else views.snapshot(found),
        vm=None if record is None else views.vm(record, core.state),
    )
