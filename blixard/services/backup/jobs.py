"""Lists the running backups and restores.

A job is a view of an operation's work. All nodes are asked, because only the node that does the
work knows its current progress.
"""

from __future__ import annotations

import asyncio

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind
from blixard.security.policy import Resource
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import resource_of
from blixard.state.liveness import unreachable_since

_LIST_BACKUPS = "VmService/ListVmBackups"
_JOB_KINDS = {
    OperationKind.BACKUP_VM: r.BackupJobKind.BACKUP,
    OperationKind.RESTORE_VM: r.BackupJobKind.RESTORE,
    OperationKind.RESTORE_DISK: r.BackupJobKind.RESTORE,
}


async def list_backup_jobs(
    ctx: CallContext, request: r.ListBackupJobsRequest
) -> r.ListBackupJobsReply:
    """List the jobs of the caller's tenants, except for VMs whose backups a policy hides."""
    node_ctx, nodes = ctx.node_ctx, sorted(ctx.node_ctx.state.nodes)
    if request.node:
        if request.node not in {*nodes, node_ctx.node}:
            message = f"there is no node {request.node} (nodes: {', '.join(nodes)})"
            raise BlixardError(Code.NOT_FOUND, message, field="node")
        nodes = [request.node]
    answers = await asyncio.gather(*(_jobs_on(node_ctx, node) for node in nodes))
    jobs = [
        job
        for answer in answers
        for job in answer or ()
        if request.name in {"", job.name} and _is_visible(ctx, job)
    ]
    return r.ListBackupJobsReply(
        jobs=tuple(sorted(jobs, key=lambda job: (job.started_at_ms, job.name))),
        unreachable_nodes=tuple(
            node for node, answer in zip(nodes, answers, strict=True) if answer is None
        ),
    )


def _local_jobs(node_ctx: NodeContext) -> list[r.BackupJob]:
    return [
        r.BackupJob(
            kind=_JOB_KINDS[record.kind],
            name=record.name,
            tenant=record.tenant,
            node=node_ctx.node,
            store=record.store,
            backup=record.backup,
            schedule=record.schedule,
            started_at_ms=record.created_at_ms,
            done_bytes=run.copied[0],
            total_bytes=run.copied[1],
        )
        for run in node_ctx.backup_ports.operations.runs.values()
        if (record := run.record) is not None and record.kind in _JOB_KINDS
    ]


async def _jobs_on(node_ctx: NodeContext, node: str) -> list[r.BackupJob] | None:
    """Return all jobs of a node, or None if the node does not answer."""
    if node == node_ctx.node:
        return _local_jobs(node_ctx)
    if unreachable_since(node_ctx.state, node):
        return None
    try:
        reply = await node_ctx.call_peer(node, r.ListBackupJobsRequest(node=node))
    except BlixardError:
        return None
    assert isinstance(reply, r.ListBackupJobsReply)
    return list(reply.jobs)


def _is_visible(ctx: CallContext, job: r.BackupJob) -> bool:
    tenants, vm = ctx.call.principal.tenants, ctx.node_ctx.state.vm(job.name)
    resource = Resource("vm", job.name, job.tenant, job.node) if vm is None else resource_of(vm)
    return (not tenants or job.tenant in tenants) and not ctx.is_forbidden(_LIST_BACKUPS, resource)
