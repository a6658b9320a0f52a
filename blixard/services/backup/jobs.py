"""Lists the running backups and restores.

Each node knows only its own jobs, so all nodes are asked.
"""

from __future__ import annotations

import asyncio
from contextlib import AbstractContextManager, nullcontext

from blixard.images.blobs.verify import ProgressListener
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm_backup import VmBackup
from blixard.security.policy import Resource
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import resource_of
from blixard.state.liveness import unreachable_since

_LIST_BACKUPS = "VmService/ListVmBackups"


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


def track_restore(
    ctx: CallContext, backup: VmBackup, name: str, tenant: str, progress: ProgressListener
) -> AbstractContextManager[ProgressListener]:
    """Register a restore as a running job until the context exits.

    A dry run is not registered. See `BackupJobs.track`.
    """
    node_ctx, request = ctx.node_ctx, ctx.call.request
    assert isinstance(request, r.RestoreVmRequest | r.RestoreVmDiskRequest)
    if request.dry_run:
        return nullcontext(progress)
    job = r.BackupJob(
        kind=r.BackupJobKind.RESTORE,
        name=name,
        tenant=tenant,
        node=node_ctx.node,
        store=backup.store,
        backup=backup.id,
        started_at_ms=node_ctx.now_ms(),
    )
    return node_ctx.backup_ports.jobs.track(job, progress)


async def _jobs_on(node_ctx: NodeContext, node: str) -> list[r.BackupJob] | None:
    """Return all jobs of a node, or None if the node does not answer."""
    if node == node_ctx.node:
        return node_ctx.backup_ports.jobs.running()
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
