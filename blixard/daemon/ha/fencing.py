"""Sets up fencing through BMCs (baseboard management controllers), and updates its gauges."""

from __future__ import annotations

from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.bmc.identity import host_ids
from blixard.consensus.raft.membership import Membership
from blixard.daemon.node import Node
from blixard.model.requests import GetHardwareIdsReply, GetHardwareIdsRequest
from blixard.observability.fencing_metrics import FencingMetrics
from blixard.reconcile.ha.bmc_ports import BmcPorts
from blixard.security.secretbox import SecretBox
from blixard.services.base.node_context import PeerCaller
from blixard.state.cluster import ClusterState
from blixard.state.nodes.witness import find_witness


def make_bmc_ports(node: Node, call_peer: PeerCaller, secrets: SecretBox) -> BmcPorts:
    """Return the dependencies of the loops that verify and query BMCs."""

    async def hardware_ids(name: str) -> tuple[str, ...]:
        if name == node.settings.node.name:
            return await in_thread(partial(host_ids, node.settings.node.hardware_id))
        reply = await call_peer(name, GetHardwareIdsRequest())
        assert isinstance(reply, GetHardwareIdsReply)
        return reply.ids

    return BmcPorts(
        node=node.settings.node.name,
        state=lambda: node.state,
        watch=node.consensus.watch,
        propose=node.propose,
        now_ms=node.clocks.now_ms,
        secrets=secrets,
        hardware_ids=hardware_ids,
        on_query=lambda result: node.metrics.fencing.bmc_queries.labels(result).inc(),
    )


def update_fencing_gauges(
    metrics: FencingMetrics, state: ClusterState, membership: Membership
) -> None:
    """Update the gauges of the BMCs and of the witness (a Raft voter that runs no VMs)."""
    metrics.bmc_verified.clear()
    for bmc in state.bmcs.values():
        metrics.bmc_verified.labels(bmc.node).set(bmc.is_verified)
    metrics.witness_reachable.clear()
    witness = find_witness(state)
    if witness is not None and (progress := membership.member_progress().get(witness.id)):
        metrics.witness_reachable.labels(witness.name).set(progress.active)
