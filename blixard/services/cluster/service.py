"""Implements the cluster status, the health check and the node list."""

from __future__ import annotations

from collections.abc import Callable

from blixard import __version__
from blixard.model import requests as r
from blixard.model.cluster import Node
from blixard.model.vm import VmState
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.replication import split_brains
from blixard.state.replication.old_disks import counted


class ClusterService:
    """The status handlers. `readiness` returns why the node is not ready, or ''."""

    def __init__(self, readiness: Callable[[], str]) -> None:
        self._readiness = readiness

    async def get_cluster_status(
        self, ctx: Request, request: r.GetClusterStatusRequest
    ) -> r.GetClusterStatusReply:
        """Return the leader, the nodes and resource counts."""
        core, state = ctx.core, ctx.core.state
        vms, old_disks = list(state.vms_seen()), counted(state)
        stores = () if ctx.call.principal.tenants else core.backups.health.values()
        return r.GetClusterStatusReply(
            cluster_id=state.cluster_id,
            leader=_leader(core),
            version=__version__,
            applied_index=core.consensus.applied_index,
            nodes=_nodes(state),
            vms=len(vms),
            vms_running=sum(views.status(vm, state).state is VmState.RUNNING for vm in vms),
            images=len(state.images),
            ca_sha256=core.ca_sha256,
            old_disks=len(old_disks),
            old_disk_bytes=sum(disk.size_bytes for disk in old_disks),
            split_brains=len(split_brains.unresolved(state)),
            damaged_backups=sum(len(health.damaged_backups) for health in stores),
        )

    async def health_check(self, ctx: Request, request: r.HealthCheckRequest) -> r.HealthCheckReply:
        """Report whether this node is ready, with the reason if it is not."""
        reason = self._readiness()
        return r.HealthCheckReply(
            healthy=not reason, message=reason or "serving", now_ms=ctx.core.clocks.own_ms()
        )

    async def list_nodes(self, ctx: Request, request: r.ListNodesRequest) -> r.ListNodesReply:
        """List all nodes, sorted by name."""
        return r.ListNodesReply(nodes=_nodes(ctx.core.state))


def _leader(core: Core) -> str:
    """Return the leader's name, or '' if there is no leader."""
    if core.cluster_ports.membership is None:
        return core.consensus.members()[0]
    member = core.state.member_of(core.cluster_ports.membership.standing().leader)
    return "" if member is None else member.name


def _nodes(state: ClusterState) -> tuple[Node, ...]:
    records = sorted(state.nodes.values(), key=lambda node: node.name)
    return tuple(views.node(record, state) for record in records)
