"""Implements the methods that manage the nodes' BMCs (baseboard management controllers)."""

from __future__ import annotations

import asyncio
from functools import partial

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.bmc.identity import host_ids
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.bmc import BmcRecord, DropBmc, PutBmc, RequestBmcCheck, password_of
from blixard.reconcile.ha.bmc_check_loop import checking_node
from blixard.services.base.context import CallContext, Decision
from blixard.state.cluster import ClusterState
from blixard.state.nodes.restore_pause import refuse_in_rehearsal

_NEW_PASSWORD = b"password"


async def set_node_bmc(ctx: CallContext, request: r.SetNodeBmcRequest) -> r.NodeBmcReply:
    """Set a node's BMC. A control loop verifies the BMC after the call has returned."""
    refuse_in_rehearsal(ctx.node_ctx.state, "BMCs")
    secrets = ctx.node_ctx.secrets

    def decide(state: ClusterState) -> Decision:
        old = state.bmcs.get(request.name)
        if request.password:
            password = secrets.seal(request.password, password_of(request.name))
        elif (
            old and replace(old.settings, power_off=request.settings.power_off) == request.settings
        ):
            password = old.password
        else:
            # Changed settings require the password again. Otherwise a caller could change the BMC's
            # address, and receive the stored password on the caller's own server.
            raise invalid("password", "missing: required for a new BMC and for changed settings")
        is_new_password = old is None or old.password.fingerprint != password.fingerprint
        if old and not is_new_password and old.settings == request.settings:
            return Decision(body=None)
        body = PutBmc(
            node=request.name,
            settings=request.settings,
            password=password,
            revision=ctx.node_ctx.random(8).hex(),
        )
        return Decision(body=body, memo=_NEW_PASSWORD if is_new_password else b"")

    if request.dry_run:
        decision = decide(ctx.node_ctx.state)
        state, changed, memo = ctx.dry_run(decision.body), decision.body is not None, decision.memo
    else:
        outcome = await ctx.commit(decide)
        state, changed, memo = ctx.node_ctx.state, bool(outcome), outcome.memo if outcome else b""
    return r.NodeBmcReply(
        bmc=_find_view(state, request.name), changed=changed, password_changed=memo == _NEW_PASSWORD
    )


async def delete_node_bmc(ctx: CallContext, request: r.DeleteNodeBmcRequest) -> r.NodeBmcReply:
    """Remove a node's BMC, if the node has one."""
    outcome = await ctx.commit(
        lambda state: Decision(
            body=DropBmc(node=request.name) if request.name in state.bmcs else None
        )
    )
    return r.NodeBmcReply(changed=outcome is not None)


async def check_node_bmc(ctx: CallContext, request: r.CheckNodeBmcRequest) -> r.NodeBmcReply:
    """Request a check of a node's BMC, and wait for the result."""
    node_ctx = ctx.node_ctx
    await ctx.commit(lambda _: Decision(body=RequestBmcCheck(node=request.name)))
    if not request.timeout_seconds:
        return r.NodeBmcReply(bmc=_find_view(node_ctx.state, request.name))
    try:
        async with asyncio.timeout(request.timeout_seconds):
            async for _ in node_ctx.consensus.watch(lambda: (node_ctx.state.bmcs,)):
                record = node_ctx.state.bmcs.get(request.name)
                if record is None or not record.check_requested:
                    return r.NodeBmcReply(bmc=_find_view(node_ctx.state, request.name))
    except TimeoutError:
        raise BlixardError(
            Code.DEADLINE_EXCEEDED,
            f"node {checking_node(node_ctx.state, request.name)} has not finished the check yet: "
            "see 'blixard node bmc list' later",
        ) from None
    raise BlixardError(Code.UNAVAILABLE, f"{node_ctx.node} is stopping: try again")


async def list_node_bmcs(ctx: CallContext, request: r.ListNodeBmcsRequest) -> r.ListNodeBmcsReply:
    """List the BMCs, sorted by node."""
    bmcs = ctx.node_ctx.state.bmcs
    return r.ListNodeBmcsReply(bmcs=tuple(_view(bmcs[node]) for node in sorted(bmcs)))


async def get_hardware_ids(
    ctx: CallContext, request: r.GetHardwareIdsRequest
) -> r.GetHardwareIdsReply:
    """Return this host's UUID and serial number to the node that verifies this host's BMC."""
    configured = ctx.node_ctx.cluster_ports.hardware_id
    return r.GetHardwareIdsReply(ids=await in_thread(partial(host_ids, configured)))


def _find_view(state: ClusterState, node: str) -> r.Bmc | None:
    record = state.bmcs.get(node)
    return None if record is None else _view(record)


def _view(record: BmcRecord) -> r.Bmc:
    return r.Bmc(
        node=record.node,
        settings=record.settings,
        state=record.state,
        message=record.message,
        hardware_id=record.hardware_id,
        checked_at_ms=record.checked_at_ms,
        checked_by=record.checked_by,
    )
