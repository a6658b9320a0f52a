"""Implements CancelLiveCopy."""

from __future__ import annotations

from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.vm.live_copy import plan_cancellation
from blixard.services.base.context import CallContext, Decision
from blixard.state.cluster import ClusterState


async def cancel_live_copy(
    ctx: CallContext, request: r.CancelLiveCopyRequest
) -> r.CancelLiveCopyReply:
    """Cancel the VM's live copy, if the VM has one."""

    def decide(state: ClusterState) -> Decision:
        vm = ctx.node_ctx.vm(request.name)
        if vm.live_copy is UNSET or vm.deleting:
            return Decision(body=None)
        body, warnings = plan_cancellation(state, vm, vm.live_copy)
        effect = "\n".join((_describe_cancellation(vm, vm.live_copy), *warnings))
        if not (request.discard_writes or request.dry_run):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{'; '.join(effect.splitlines())}. Set discard_writes to confirm",
                field="discard_writes",
                reason=Reason.LIVE_COPY,
            )
        return Decision(body=body, memo=effect.encode())

    if request.dry_run:
        ctx.dry_run((planned := decide(ctx.node_ctx.state)).body)
        memo = planned.memo
    else:
        memo = outcome.memo if (outcome := await ctx.commit(decide)) else b""
    return r.CancelLiveCopyReply(changed=bool(memo), warnings=tuple(memo.decode().splitlines()))


def _describe_cancellation(vm: VmRecord, copy: LiveCopy) -> str:
    disks = ", ".join(("its root disk", *(f"volume {name}" for name in copy.volumes)))
    result = "The VM and these disks are deleted permanently"
    if copy.replaced:
        result = "The VM returns to the disks and the settings that it had before"
    elif copy.is_takeover:
        result = "The VM stays without these disks until it is restored again"
    return (
        f"the cancellation powers VM {vm.name} off, and discards everything that the guest has "
        f"written since the live {copy.status.kind} began to {disks}. {result}. The source, "
        f"{copy.status.source}, is unchanged"
    )
