"""Implements VmService/RecoverVm, which fails a VM over to a replica of its disks.

The failover proceeds only after the old guest is confirmed to be stopped.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.model.vm_recovery import VmRecovery
from blixard.scheduler.faults import vm_fault
from blixard.scheduler.ha.remedies import can_hand_over, migration_advice
from blixard.scheduler.replication.failover import FailoverPlan, failover_summary, plan_failover
from blixard.scheduler.replication.old_disk_return import require_old_disk, return_advice
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.replication.disk_checks import lost_disks
from blixard.services.replication.fencing import fencing_required_error, wait_until_unreachable
from blixard.services.replication.handover import hand_over
from blixard.services.replication.keep_disks import keep_disks
from blixard.services.replication.newer_backups import newer_backup_note, newest_backup
from blixard.services.replication.old_disk_return import return_vm
from blixard.services.views import records as views
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.failover import failover_blocker, failover_sources, has_shut_itself_down
from blixard.state.liveness import unreachable_reason

_memo_decoder = msgspec.msgpack.Decoder(VmRecovery)


async def recover_vm(ctx: CallContext, request: r.RecoverVmRequest) -> r.RecoverVmReply:
    """Fail a VM over to a replica node. A dry run stops no guest and proposes nothing."""
    node_ctx = ctx.node_ctx
    if request.keep_disks:
        return await keep_disks(ctx, request)
    if not request.dry_run and (stored_outcome := ctx.stored_outcome()) is not None:
        return _reply(
            node_ctx,
            node_ctx.vm(request.name),
            _memo_decoder.decode(stored_outcome.memo),
            changed=True,
        )
    vm = node_ctx.vm(request.name)
    if (
        request.from_node
        and request.from_node not in node_ctx.state.nodes
        and not _has_failed_over_from(vm, request)
    ):
        raise BlixardError(
            Code.NOT_FOUND, f"there is no node {request.from_node}", field="from_node"
        )
    if _is_already_done(vm, request):
        return _unchanged_reply(node_ctx, vm)
    # A host that the caller has just powered off counts as reachable for a few more seconds.
    needs_handover = not request.host_is_off and can_hand_over(node_ctx.state, vm)
    if request.old_disk:
        require_old_disk(node_ctx.state, vm, request.old_disk)
        skips_check = needs_handover or vm.location.is_shared  # The plan refuses shared disks.
        disk_loss = "" if skips_check else await _disk_loss(node_ctx, vm, request)
        summary = await return_vm(ctx, vm, request, disk_loss)
        return _reply(node_ctx, node_ctx.state.vms.get(vm.uuid, vm), summary, changed=True)
    if needs_handover:
        summary = await hand_over(ctx, vm, request)
        return _reply(node_ctx, node_ctx.state.vms.get(vm.uuid, vm), summary, changed=True)
    disk_loss = await _disk_loss(node_ctx, vm, request)
    if disk_loss == "":
        is_repeated = vm.is_recovered and not request.node and not request.from_node
        if is_repeated and not vm_fault(node_ctx.state, vm):
            return _unchanged_reply(node_ctx, vm)
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"node {vm.node} is reachable and has the disks of VM {vm.name}, which are newer than "
            f"any replica: {migration_advice(node_ctx.state, vm)}",
            field="name",
        )

    advice = return_advice(node_ctx.state, vm, disk_loss or "")
    replica_nodes = {source.node for source in failover_sources(node_ctx.state, vm)}
    if advice and not (request.node in replica_nodes if request.node else replica_nodes):
        why = f"VM {vm.name} has no complete replica on {request.node or 'another node'}: {advice}"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="node" if vm.has_copy else "name")

    # A guest that shut itself down stays off after the failover. If the node is reachable but has
    # lost a disk, this function powers the guest off below. That power-off could be mistaken for
    # the guest's own shutdown, so check for such a shutdown first.
    stays_off = has_shut_itself_down(node_ctx.state, vm) if disk_loss else None
    backup = await newest_backup(node_ctx, vm) if vm.has_copy else None

    def plan(state: ClusterState) -> FailoverPlan:
        current = state.vms.get(vm.uuid)
        # Fail if the VM has changed since the call began. The caller's `host_is_off` confirmation
        # and the node's report of a disk loss apply only to the host and the disks that the VM had
        # at that time.
        same = current is not None and current.permit_epoch == vm.permit_epoch
        if current is None or not same or (disk_loss and current.revision != vm.revision):
            raise BlixardError(
                Code.CONFLICT,
                f"VM {vm.name} changed during the failover request: check its status and try again",
            )
        if not disk_loss and not unreachable_reason(state, current.node):
            raise BlixardError(Code.FAILED_PRECONDITION, f"node {current.node} is reachable again")
        failover_plan = plan_failover(
            state,
            current,
            node=request.node,
            host_is_off=not disk_loss,
            force=request.force,
            stays_off=stays_off,
        )
        notes = (*filter(None, [disk_loss]), *failover_plan.summary.notes)
        if advice:
            notes = (*notes, "an old disk has newer data: see 'blixard vm old-disk list'")
        if (
            backup
            and backup.created_at_ms > failover_plan.summary.copy_at_ms
            and not failover_plan.summary.off_since
        ):
            notes = (*notes, newer_backup_note(current, backup))
        if not disk_loss and not request.host_is_off:
            notes = (
                *notes,
                f"node {current.node} is unreachable: the failover requires host_is_off",
            )
        return FailoverPlan(
            failover_plan.body, replace(failover_plan.summary, at_ms=node_ctx.now_ms(), notes=notes)
        )

    planned = plan(node_ctx.state)
    ctx.dry_run(planned.body)
    if request.dry_run:
        return _reply(node_ctx, vm, planned.summary, changed=True)
    if disk_loss and not await lost_disks(node_ctx, vm, power_off=True):
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"the disks of VM {vm.name} are available again"
        )

    def decide(state: ClusterState) -> Decision:
        failover_plan = plan(state)
        return Decision(body=failover_plan.body, memo=msgspec.msgpack.encode(failover_plan.summary))

    outcome = await ctx.commit(decide)
    assert outcome is not None, "a failover always proposes a command"
    return _reply(
        node_ctx,
        node_ctx.state.vms.get(vm.uuid, vm),
        _memo_decoder.decode(outcome.memo),
        changed=True,
    )


def _has_failed_over_from(vm: VmRecord, request: r.RecoverVmRequest) -> bool:
    """Return whether the VM failed over from `from_node`, even if that node is now removed."""
    return bool(vm.recovery and vm.recovery.source == request.from_node)


def _is_already_done(vm: VmRecord, request: r.RecoverVmRequest) -> bool:
    """Return whether the requested failover has already happened, making the call idempotent."""
    if request.old_disk and vm.recovery and vm.recovery.old_disk == request.old_disk:
        # A restore can have ended the return before the node had put the files back.
        return vm.is_recovered or not vm.recovery.awaits_old_disk
    if request.from_node:
        return vm.node != request.from_node
    return vm.is_recovered and vm.node == request.node and not request.old_disk


def _unchanged_reply(node_ctx: NodeContext, vm: VmRecord) -> r.RecoverVmReply:
    if vm.recovering and vm.report.state is VmState.FAILED:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is already on {vm.node}, but has failed: {vm.report.message}. Run "
            f"blixard vm start {vm.name} to try again",
            field="name",
        )
    return _reply(node_ctx, vm, failover_summary(vm) if vm.is_recovered else None, changed=False)


def _reply(
    node_ctx: NodeContext, vm: VmRecord, recovery: VmRecovery | None, *, changed: bool
) -> r.RecoverVmReply:
    return r.RecoverVmReply(vm=views.vm(vm, node_ctx.state), recovery=recovery, changed=changed)


async def _disk_loss(
    node_ctx: NodeContext, vm: VmRecord, request: r.RecoverVmRequest
) -> str | None:
    """Describe the disks that the VM's node has lost.

    Return '' if it has lost none, and None if the node is unreachable.

    If the node is unreachable, the request must confirm with `host_is_off` that the host is powered
    off. A dry run needs no confirmation, because it starts no guest.

    :raises BlixardError: if the node is unreachable and its host is not confirmed to be off.
    """
    if not (observation := unreachable_reason(node_ctx.state, vm.node)):
        if vm.location.is_shared or vm.current_handover is not None:
            if not request.host_is_off:
                reason = _reachable_node_refusal(node_ctx.state, vm)
                raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name")
            await wait_until_unreachable(node_ctx, vm.node, f"node {vm.node} is reachable")
            return None
        try:
            return await lost_disks(node_ctx, vm)
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
            observation = (
                f"node {vm.node} did not report whether it has the disks ({error.message})"
            )
    if not request.host_is_off and not request.dry_run:
        raise fencing_required_error(observation, vm.name)
    await wait_until_unreachable(node_ctx, vm.node, observation)
    return None


def _reachable_node_refusal(state: ClusterState, vm: VmRecord) -> str:
    if vm.deleting or vm.moving:
        return failover_blocker(state, vm, host_is_off=False)
    if vm.current_handover is not None:
        return vm_activities.blocker(state, vm, Action.HAND_OVER)
    return (
        f"the disks of VM {vm.name} are on a shared pool, and node {vm.node} could still write to "
        f"them: {migration_advice(state, vm)}"
    )
