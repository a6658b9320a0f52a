"""Lists, undeletes and purges deleted VMs, and gets and sets their retention."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import msgspec
from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.deleted_vm import DeletedVm, DeletedVmState
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.deleted_vms import DeletedVmRecord, PurgeDeletedVm, SetVmRetention
from blixard.scheduler.vm.undelete import check_images, check_same_addresses, plan_undelete
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.pages import paginate
from blixard.services.base.revisions import content_revision
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import root_disk
from blixard.state.vm import retention

PURGE_WAIT_SECONDS = 10.0
"""How long a purge waits for a reachable node to remove the files."""


async def get_vm_retention(
    ctx: CallContext, request: r.GetVmRetentionRequest
) -> r.VmRetentionReply:
    """Return how long deleted VMs are retained."""
    seconds = ctx.node_ctx.state.vm_retention_seconds
    return r.VmRetentionReply(seconds=seconds, revision=content_revision(seconds))


async def set_vm_retention(
    ctx: CallContext, request: r.SetVmRetentionRequest
) -> r.VmRetentionReply:
    """Set the retention for later deletions."""
    seconds = request.seconds

    def decide(state: ClusterState) -> Decision:
        old = state.vm_retention_seconds
        body = SetVmRetention(seconds=seconds, before=old if request.expect_revision else UNSET)
        return Decision(body=None if old == seconds else body)

    changed = await ctx.commit(decide) is not None
    return r.VmRetentionReply(seconds=seconds, changed=changed, revision=content_revision(seconds))


async def list_deleted_vms(
    ctx: CallContext, request: r.ListDeletedVmsRequest
) -> r.ListDeletedVmsReply:
    """List the deleted VMs that match every filter, sorted by name and then oldest first."""
    found = retention.find(ctx.node_ctx.state, request.name, tenant=request.tenant)
    matching = (deleted for deleted in found if request.node in {"", deleted.vm.node})
    page, token = paginate(sorted(matching, key=_sort_key), request, _sort_key)
    listed = tuple(_view(deleted, ctx.node_ctx.state.level) for deleted in page)
    return r.ListDeletedVmsReply(deleted_vms=listed, next_page_token=token)


async def undelete_vm(ctx: CallContext, request: r.UndeleteVmRequest) -> r.UndeleteVmReply:
    """Turn a deleted VM into a stopped VM."""
    node_ctx = ctx.node_ctx

    def decide(state: ClusterState) -> Decision:
        deleted = _select(state, request)
        body, warnings = plan_undelete(
            state, deleted, new_name=request.new_name, without_nics=request.without_nics
        )
        check_same_addresses(state, deleted.vm, body)
        check_images(node_ctx.state_machine.state, deleted.vm)
        return Decision(body=body, memo=msgspec.msgpack.encode(warnings))

    if request.dry_run:
        decision = decide(node_ctx.state)
        state, memo = node_ctx.visible_part(ctx.dry_run(decision.body)), decision.memo
    else:
        outcome = await ctx.commit(decide)
        assert outcome is not None
        state, memo = node_ctx.state, outcome.memo
    vm = state.vm(request.new_name or request.name)
    return r.UndeleteVmReply(
        vm=None if vm is None else views.vm(vm, state),
        warnings=msgspec.msgpack.decode(memo, type=tuple[str, ...]),
    )


async def purge_deleted_vm(
    ctx: CallContext, request: r.PurgeDeletedVmRequest
) -> r.PurgeDeletedVmReply:
    """Request the removal of a deleted VM's files, and wait briefly for the removal."""
    node_ctx = ctx.node_ctx

    def decide(state: ClusterState) -> Decision:
        deleted = _select(state, request)
        body = PurgeDeletedVm(uuid=deleted.vm.uuid, expect_revision=deleted.vm.revision)
        return Decision(body=None if deleted.purging else body)

    if request.dry_run:
        ctx.dry_run(body := decide(node_ctx.state).body)
        return r.PurgeDeletedVmReply(changed=body is not None, pending=True)
    if (outcome := await ctx.commit(decide)) is None:
        return r.PurgeDeletedVmReply(pending=True)
    with suppress(TimeoutError):
        async with asyncio.timeout(PURGE_WAIT_SECONDS):
            async for _ in node_ctx.consensus.watch():
                if (vm := retention.vm_of(node_ctx.state, outcome.key)) is None:
                    return r.PurgeDeletedVmReply(changed=True)
                if unreachable_reason(node_ctx.state, vm.node):
                    break
    return r.PurgeDeletedVmReply(changed=True, pending=True)


def _select(
    state: ClusterState, request: r.UndeleteVmRequest | r.PurgeDeletedVmRequest
) -> DeletedVmRecord:
    """Return the only deleted VM that the request matches."""
    found = retention.find(state, request.name, request.uuid, request.tenant)
    if not found:
        uuid = f" with UUID {request.uuid}" if request.uuid else ""
        why = ""
        if not state.vm_retention_seconds:
            why = ": the retention of deleted VMs is turned off"
            if isinstance(request, r.UndeleteVmRequest) and state.vm(request.name) is None:
                why += f". If the VM has a backup, run 'blixard vm backup restore {request.name}'"
        message = f"there is no deleted VM {request.name}{uuid}{why}"
        raise BlixardError(
            Code.NOT_FOUND, message, field="name", reason=Reason.DELETED_VM_NOT_FOUND
        )
    # Do not default to the newest: that is often the empty VM that replaced the wanted VM.
    if len(found) > 1:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{len(found)} deleted VMs have the name {request.name}: specify a UUID from "
            f"'blixard vm deleted {request.name}'",
            field="uuid",
        )
    return found[0]


def _sort_key(deleted: DeletedVmRecord) -> tuple[str, int, str]:
    return deleted.vm.name, deleted.deleted_at_ms, deleted.vm.uuid


def _view(deleted: DeletedVmRecord, level: int) -> DeletedVm:
    vm = deleted.vm
    state = DeletedVmState.PURGING if deleted.purging else DeletedVmState.RETAINED
    return DeletedVm(
        name=vm.name,
        uuid=vm.uuid,
        state=DeletedVmState.DELETING if vm.deleting else state,
        node=vm.node,
        pool=vm.location.pool,
        image=vm.image,
        deleted_at_ms=deleted.deleted_at_ms,
        expires_at_ms=deleted.expires_at_ms,
        size_bytes=deleted.size_bytes,
        disk_mib=root_disk(vm).size_mib,
        snapshots=tuple(snapshot.name for snapshot in retention.retained_snapshots(vm, level)),
        volumes=tuple(disk.volume for disk in vm.spec.disks),
        tenant=vm.owner,
    )
