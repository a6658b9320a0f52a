"""Implements RecreateVmDisk, which replaces a lost disk with a blank disk."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.advice import Confirmation, advise
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.replication.failover import plan_failover
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.generated_values import generate_uuid
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.failover import newest_replicas
from blixard.state.liveness import unreachable_reason
from blixard.state.vm.excluded_volumes import is_outside_replicas
from blixard.state.vm.firmware_state import (
    lost_firmware,
)
from blixard.state.vm.lost_disks import is_volume_lost, lost_disks


async def recreate_vm_disk(
    ctx: CallContext, request: r.RecreateVmDiskRequest
) -> r.RecreateVmDiskReply:
    """Request a blank disk if the disk is lost, and otherwise change nothing."""
    node_ctx = ctx.node_ctx
    if request.firmware_state and request.volume:
        raise invalid("volume", "cannot be combined with firmware_state")

    def decide(state: ClusterState) -> Decision:
        decision = replacement(state)
        vm = node_ctx.vm(request.name)
        if decision.body is not None and not is_outside_replicas(state, vm, request.volume):
            _require_possible_failover(state, vm)
        return decision

    def replacement(state: ClusterState) -> Decision:
        vm = node_ctx.vm(request.name)
        if request.firmware_state:
            body = ReplaceLostDisk(uuid=vm.uuid, firmware_state=True)
            return Decision(body=body if lost_firmware(vm) else None)
        if not request.volume:
            return Decision(body=ReplaceLostDisk(uuid=vm.uuid) if "" in lost_disks(vm) else None)
        if all(disk.volume != request.volume for disk in vm.spec.disks):
            message = f"VM {vm.name} has no volume {request.volume}"
            raise BlixardError(Code.NOT_FOUND, message, field="volume")
        volume, new_uuid = state.volumes[request.volume], generate_uuid(node_ctx.random)
        body = ReplaceLostDisk(uuid=volume.uuid, volume=volume.name, new_uuid=new_uuid)
        return Decision(body=body if is_volume_lost(volume, vm) else None)

    if request.dry_run:
        ctx.dry_run(planned := decide(node_ctx.state).body)
        changed = planned is not None
    else:
        changed = await ctx.commit(decide) is not None
    return r.RecreateVmDiskReply(
        changed=changed, vm=views.vm(node_ctx.vm(request.name), node_ctx.state)
    )


def _require_possible_failover(state: ClusterState, vm: VmRecord) -> None:
    """Refuse ahead of the rule, whose refusal advises a failover that would not work yet."""
    if not (replicas := newest_replicas(state, vm)):
        return
    node, command = replicas[0].node, f"vm recover {vm.name}"
    if unreachable_reason(state, node):
        advice = (
            f", which is unreachable: run {advise(command)}, once that node is back, or discard"
        )
    else:
        try:
            plan_failover(state, vm, node="", host_is_off=False, force=False)
        except BlixardError as error:
            if error.reason == Reason.FORCE_REQUIRED:
                forced = advise(command, Confirmation.OVERRIDE)
                advice = f". A failover is refused ({error.message}): run {forced}, or discard"
            else:
                advice = f". A failover is not possible now ({error.message}): wait, or discard"
        else:
            if not unreachable_reason(state, vm.node):
                return
            advice = f": run {advise(command, Confirmation.HOST_IS_OFF)}, or discard"
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"the blank replacement would overwrite the replica of VM {vm.name} on node {node}"
        f"{advice} the replica with --copies 0 --data-lost",
    )
