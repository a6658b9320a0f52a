"""Implements GetNodeDiagnostics, which returns a node's part of a support archive."""

from __future__ import annotations

from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.services.audit.service import record_diagnostics
from blixard.services.base.context import CallContext
from blixard.services.cluster.members import check_local_node
from blixard.services.problems.support_records import render_records


async def get_node_diagnostics(
    ctx: CallContext, request: r.GetNodeDiagnosticsRequest
) -> r.NodeDiagnostics:
    """Record the call in the audit log, and collect this node's files."""
    node_ctx = ctx.node_ctx
    check_local_node(node_ctx, request.name)
    record_diagnostics(node_ctx, ctx.call)
    collected = await node_ctx.cluster_ports.collect_diagnostics(tuple(node_ctx.state.vm_names))
    if not request.name:  # One copy suffices, and this reply does not travel between nodes.
        collected.files |= await in_thread(partial(render_records, node_ctx.state))
    return r.NodeDiagnostics(
        node=node_ctx.node,
        files=collected.files,
        errors=collected.errors,
        members=tuple(sorted(node_ctx.state.members)),
    )
