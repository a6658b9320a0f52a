"""Implements the cluster status, the health check and the node list."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from blixard import __version__
from blixard.model import requests as r
from blixard.model.cluster import Node
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.replication import split_brains
from blixard.state.replication.old_disks import disks_using_space


class ClusterService:
    """The status handlers. `readiness` returns why the node is not ready, or ''."""

    def __init__(self, readiness: Callable[[], str]) -> None:
        self._readiness = readiness

    async def get_cluster_status(
        self, ctx: CallContext, request: r.GetClusterStatusRequest
    ) -> r.GetClusterStatusReply:
        """Return the leader, the nodes and resource counts."""
        node_ctx, state = ctx.node_ctx, ctx.node_ctx.state
        old_disks = disks_using_space(state)
        stores = () if ctx.call.principal.tenants else node_ctx.backups.health.values()
        return r.GetClusterStatusReply(
            cluster_id=state.cluster_id,
            leader=leader_name(node_ctx),
            version=__version__,
            applied_index=node_ctx.consensus.applied_index,
            nodes=_node_views(state),
            vms=sum(state.visible_vm_counts().values()),
            vms_running=views.count_running(state),
            images=len(state.images),
            ca_sha256=node_ctx.ca_sha256,
            old_disks=len(old_disks),
            old_disk_bytes=sum(disk.size_bytes for disk in old_disks),
            split_brains=len(split_brains.unresolved(state)),
            damaged_backups=sum(len(health.damaged_backups) for health in stores),
        )

    async def health_check(
        self, ctx: CallContext, request: r.HealthCheckRequest
    ) -> r.HealthCheckReply:
        """Report whether this node is ready, with the reason if it is not."""
        reason = self._readiness()
        return r.HealthCheckReply(
            healthy=not reason,
            message=reason or "serving",
            now_ms=ctx.node_ctx.clocks.own_ms(),
            report_age_ms=ctx.node_ctx.report_age_ms(),
        )

    async def list_nodes(self, ctx: CallContext, request: r.ListNodesRequest) -> r.ListNodesReply:
        """List all nodes, sorted by name."""
        return r.ListNodesReply(nodes=_node_views(ctx.node_ctx.state))


def leader_name(node_ctx: NodeContext) -> str:
    """Return the leader's name, or '' if there is no leader."""
    if node_ctx.cluster_ports.membership is None:
        return node_ctx.consensus.members()[0]
    member = node_ctx.state.member_by_id(node_ctx.cluster_ports.membership.status().leader)
    return "" if member is None else member.name


def _node_views(state: ClusterState) -> tuple[Node, ...]:
    records = sorted(state.nodes.values(), key=lambda node: node.name)
    counts: Counter[str] = Counter()
    for group, count in state.visible_vm_counts().items():
        counts[group.node] += count
    return tuple(views.node(record, state, vms=counts[record.name]) for record in records)
