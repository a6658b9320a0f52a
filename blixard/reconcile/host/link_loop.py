"""Measures the links from this node to its peers, also those that carry no traffic.

`blixard.reconcile.host.health_loop` reports the faults to the cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass

from msgspec import UNSET

from blixard.hypervisor.host.link_probes import ProbeResult
from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.model.replicated.health import LinkFault, LinkRole
from blixard.model.requests import GetNodeObservationsRequest, HealthCheckRequest, NodeObservations
from blixard.reconcile.host import links
from blixard.reconcile.host.links import Link, LinkHistory, LossHistory, PeerLinks
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_since
from blixard.state.nodes.health import health_of

ROUND_SECONDS = 5.0
QUIET_ROUND_SECONDS = 20.0
"""The interval on a node that does not vote and has no suspect. An idle agent does little else."""
CALL_SECONDS = 1.5
"""How long a peer may take to answer after all probes of its addresses have failed."""
INDIRECT_SECONDS = 4.0
HELPERS_MAX = 3
"""How many voters are asked whether they reach such a peer."""
VOTER_PORT_SECONDS, PORT_SECONDS = 60.0, 600.0
"""The interval between two checks of a port whose host answers."""
SEGMENT_CHECK_SECONDS = 600.0
"""The interval between two TCP checks of a link that loses large echoes, but carries TCP."""


@dataclass(frozen=True, kw_only=True)
class LinkPorts:
    """The dependencies of `LinkLoop`. `probe` and `passes_full_segment` are those of `LinkProber`.

    `on_change` receives the faulty links and the cut peers.
    """

    node: str
    state: Callable[[], ClusterState]
    probe: Callable[[Collection[str], Collection[str]], Awaitable[Mapping[str, ProbeResult]]]
    passes_full_segment: Callable[[str], Awaitable[bool]]
    call_peer: Callable[[str, Value], Awaitable[Value]]
    on_change: Callable[[tuple[LinkFault, ...], tuple[str, ...]], None]


class LinkLoop:
    """Reports only links to peers that are up. The leader detects the hosts that are down."""

    def __init__(self, ports: LinkPorts) -> None:
        self._ports = ports
        self._last_in_turn = ports.node  # Each node begins elsewhere, which spreads the probes.
        self._port_due_at: dict[str, float] = {}
        self._segment_due_at: dict[str, float] = {}
        faults = health_of(ports.state(), ports.node).link_faults or ()
        self._losses = LossHistory({f.address: f.loss_percent for f in faults if f.loss_percent})

    async def run(self) -> None:
        """Run until cancelled."""
        ports, now = self._ports, asyncio.get_running_loop().time
        # A restart of the daemon must not clear a recorded fault.
        history = LinkHistory(_recorded(ports.state(), ports.node))
        reported = dict(history.confirmed)
        while True:
            began_at = now()
            results = await self._measure(ports.state(), history)
            history.record(results, ports.state().members)
            if history.confirmed != reported:
                reported = dict(sorted(history.confirmed.items()))
                ports.on_change(
                    tuple(fault for found in reported.values() for fault in found.faults),
                    tuple(peer for peer, found in reported.items() if found.is_cut),
                )
            is_quiet = not (history.suspects or links.is_voter(ports.state(), ports.node))
            interval = QUIET_ROUND_SECONDS if is_quiet else ROUND_SECONDS
            await asyncio.sleep(began_at + interval - now())

    async def _measure(self, state: ClusterState, history: LinkHistory) -> dict[str, PeerLinks]:
        node, now = self._ports.node, asyncio.get_running_loop().time()
        constant = links.constant_peers(state, node)
        peers = {peer for peer in constant | history.suspects if peer in state.members}
        if len(history.suspects - constant) < links.SUSPECTS_MAX:
            others = [name for name in state.members if name != node and name not in peers]
            if in_turn := links.next_in_turn(others, self._last_in_turn):
                peers.update(in_turn)
                self._last_in_turn = in_turn[-1]
        by_peer = {peer: links.links_to(state, node, peer) for peer in sorted(peers)}
        owners = {link.address: peer for peer, found in by_peer.items() for link in found}
        check_ports = history.down_addresses()
        for address, peer in owners.items():
            if now >= self._port_due_at.get(address, now):
                check_ports.add(address)
                interval = VOTER_PORT_SECONDS if peer in constant else PORT_SECONDS
                self._port_due_at[address] = now + interval
        results = await self._ports.probe(owners, check_ports) if owners else {}
        judged = await asyncio.gather(*(self._judge(owners[a], a, r) for a, r in results.items()))
        results = dict(zip(results, judged, strict=True))
        faults = {peer: _faults(peer, found, results) for peer, found in by_peer.items()}
        silent = [peer for peer, found in by_peer.items() if _is_silent(found, faults[peer])]
        verdicts = await asyncio.gather(*(self._examine(peer, faults[peer]) for peer in silent))
        measured = {peer: PeerLinks(found) for peer, found in faults.items()}
        return measured | dict(zip(silent, verdicts, strict=True))

    async def _judge(self, peer: str, address: str, result: ProbeResult) -> ProbeResult:
        """Reduce a result to the one fault that is to be reported, if any."""
        percent = self._losses.record(address, result.loss_percent)
        if not result.is_up:
            return result
        if not upgrade_is_finished(self._ports.state()):
            return ProbeResult()  # The last release knows neither loss nor the TCP check.
        if percent:
            return ProbeResult(loss_percent=percent)
        if result.lost_bytes and await self._drops_full_segments(peer, address):
            return ProbeResult(lost_bytes=result.lost_bytes)
        return ProbeResult()

    async def _drops_full_segments(self, peer: str, address: str) -> bool:
        """Test the link as a migration would use it. TCP may pass although large echoes do not."""
        now = asyncio.get_running_loop().time()
        if peer not in self._ports.state().nodes or now < self._segment_due_at.get(address, now):
            return False  # A witness receives no full-size segments.
        request = GetNodeObservationsRequest(open_migration_port=True)
        reply = await self._call(peer, request, INDIRECT_SECONDS)
        if not isinstance(reply, NodeObservations):
            return False
        host = address.rpartition(":")[0]
        if passes := await self._ports.passes_full_segment(f"{host}:{reply.migration_port}"):
            self._segment_due_at[address] = now + SEGMENT_CHECK_SECONDS
        return not passes

    async def _examine(self, peer: str, faults: tuple[LinkFault, ...]) -> PeerLinks:
        """Tell a cut link from a host that is down, and from a firewall that drops the probes."""
        state, node = self._ports.state(), self._ports.node
        voters = (voter.name for voter in state.voters() if voter.name not in {node, peer})
        helpers = [name for name in voters if not unreachable_since(state, name)][:HELPERS_MAX]
        request = GetNodeObservationsRequest(probed_node=peer)
        direct, *indirect = await asyncio.gather(
            self._call(peer, HealthCheckRequest(), CALL_SECONDS),
            *(self._call(helper, request, INDIRECT_SECONDS) for helper in helpers),
        )
        if direct is not None:  # The peer answers over QUIC, for example.
            return PeerLinks(tuple(f for f in faults if f.role is LinkRole.MIGRATION))
        replies = (reply for reply in indirect if isinstance(reply, NodeObservations))
        is_up = any(reply.reaches_probed_node for reply in replies)
        return PeerLinks(faults, is_cut=True) if is_up else PeerLinks()

    async def _call(self, node: str, request: Value, seconds: float) -> Value | None:
        with suppress(BlixardError, TimeoutError):
            async with asyncio.timeout(seconds):
                return await self._ports.call_peer(node, request)
        return None


def _recorded(state: ClusterState, node: str) -> dict[str, PeerLinks]:
    health = health_of(state, node)
    faults, cut = health.link_faults or (), health.cut_peers or ()
    return {
        peer: PeerLinks(tuple(fault for fault in faults if fault.peer == peer), peer in cut)
        for peer in {fault.peer for fault in faults}
    }


def _faults(
    peer: str, peer_links: list[Link], results: Mapping[str, ProbeResult]
) -> tuple[LinkFault, ...]:
    return tuple(
        LinkFault(peer, link.address, link.role, result.lost_bytes, result.loss_percent or UNSET)
        for link in peer_links
        if (result := results.get(link.address, ProbeResult())) != ProbeResult()
    )


def _is_silent(peer_links: list[Link], faults: tuple[LinkFault, ...]) -> bool:
    """Return whether all cluster addresses of a peer are down."""
    down = {fault.address for fault in faults if fault.is_down}
    cluster = {link.address for link in peer_links if link.role is not LinkRole.MIGRATION}
    return bool(cluster) and cluster <= down
