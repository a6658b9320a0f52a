"""Exchanges probes with the nodes that share a VXLAN network with this node."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial

import structlog

from blixard.aiokit.abandonable import run_abandonable
from blixard.hypervisor.networks import vxlan_probes
from blixard.hypervisor.networks.vxlan_probes import Peer, VxlanProber
from blixard.model.errors import BlixardError
from blixard.reconcile.host.cluster_networks import tunnel_hosts
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.network.usage import working_networks_on

_log = structlog.get_logger(__name__)

_STALL_ROUNDS = 3


def probe_peers(state: ClusterState, node: str) -> dict[str, Peer]:
    """Return the nodes with which `node` exchanges probes. The relation is symmetric. Pure."""
    mtus = {name: network.spec.mtu for name, network in state.networks.items() if network.vni}

    def networks_of(name: str) -> set[str]:
        if name not in state.nodes or unreachable_since(state, name):
            return set()
        return mtus.keys() & working_networks_on(state, state.nodes[name])

    own = networks_of(node)
    return {
        name: Peer(host, frozenset(mtus[network] for network in shared))
        for name, host in (tunnel_hosts(state, node) if own else {}).items()
        if name != node and (shared := own & networks_of(name))
    }


class VxlanProbeLoop:
    """Reports results only while its own probes go out, because peers miss the probes otherwise."""

    def __init__(self, node: str, state: Callable[[], ClusterState]) -> None:
        self._node, self._state = node, state
        self._prober = VxlanProber()
        self._may_have_table = True
        self._lost_mtus: dict[str, int] = {}
        self._valid_until = 0.0

    def lost_mtus(self) -> dict[str, int]:
        """Return the value of `NodeObservations.vxlan_lost_mtus`."""
        return self._lost_mtus if time.monotonic() < self._valid_until else {}

    def is_settling(self) -> bool:
        """Return whether probes go out whose results `lost_mtus` still lacks."""
        return self._prober.is_settling and time.monotonic() < self._valid_until

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            if (state := self._state()).last_network_number:
                # A round can wait for DNS, which must not delay the daemon's shutdown.
                work = partial(self.run_round, state)
                await run_abandonable(work, undo=lambda _: None, name="VXLAN probes")
            await asyncio.sleep(vxlan_probes.ROUND_SECONDS)

    def run_round(self, state: ClusterState) -> None:
        """Exchange probes once. Blocking."""
        peers = probe_peers(state, self._node)
        had_table, self._may_have_table = self._may_have_table, bool(peers)
        try:
            if had_table and not peers:
                vxlan_probes.remove_table()
            own_host = tunnel_hosts(state, self._node).get(self._node, "") if peers else ""
            lost_mtus = self._prober.run_round(own_host, peers)
        except BlixardError as error:
            _log.info("failed to probe the VXLAN paths", error=str(error))
            return
        if 0 < self._valid_until < time.monotonic():
            self._prober, lost_mtus = VxlanProber(), {}
        self._lost_mtus = lost_mtus
        self._valid_until = time.monotonic() + _STALL_ROUNDS * vxlan_probes.ROUND_SECONDS
