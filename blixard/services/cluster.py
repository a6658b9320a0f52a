"""ClusterService and NodeService."""

from __future__ import annotations

from collections.abc import Callable

from blixard.model import requests as r
from blixard.model.cluster import Node
from blixard.model.vm import VmState
from blixard.services import views
from blixard.services.core import Core, Request
from blixard.state import split_brains
from blixard.state.cluster import ClusterState
from blixard.state.old_disks import counted


class ClusterService:
    """What the cluster is and how it is. `readiness` says why it does not serve, or ''."""

    def __init__(self, readiness: Callable[[], str]) -> None:
        self._readiness = readiness

    async def get_cluster_status(
        self, ctx: Request, request: r.GetClusterStatusRequest
    ) -> r.GetClusterStatusReply:
        """Members and counts."""
        core, state = ctx.core, ctx.core.state
        vms, old_disks = list(state.vms_seen()), counted(state)
        stores = () if ctx.call.principal.tenants else core.backups.health.values()
        return r.GetClusterStatusReply(
            cluster_id=state.cluster_id,
            leader=_leader(core),
            version=core.version,
            applied_index=core.consensus.applied_index,
            nodes=_nodes(state),
            vms=len(vms),
            vms_running=sum(views.status(vm, state).state is VmState.RUNNING for vm in vms),
            images=len(state.images),
            ca_sha256=core.ca_sha256,
            old_disks=len(old_disks),
            old_disk_bytes=sum(one.size_bytes for one in old_disks),
            split_brains=len(split_brains.unresolved(state)),
            damaged_backups=sum(len(health.damaged_backups) for health in stores),
        )

    async def health_check(self, ctx: Request, request: r.HealthCheckRequest) -> r.HealthCheckReply:
        """Whether this node serves, and if not why."""
        reason = self._readiness()
        return r.HealthCheckReply(
            healthy=not reason, message=reason or "serving", now_ms=ctx.core.clocks.own_ms()
        )

    async def list_nodes(self, ctx: Request, request: r.ListNodesRequest) -> r.ListNodesReply:
        """All nodes by name."""
        return r.ListNodesReply(nodes=_nodes(ctx.core.state))


def _leader(core: Core) -> str:
    """The name of the member that leads, '' while nobody does."""
    if core.membership is None:
        return core.consensus.members()[0]
    member = core.state.member_of(core.membership.standing().leader)
    return "" if member is None else member.name


def _nodes(state: ClusterState) -> tuple[Node, ...]:
    records = sorted(state.nodes.values(), key=lambda node: node.name)
    return tuple(views.node(record, state) for record in records)
