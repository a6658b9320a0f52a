"""Chooses which links a node probes, and decides when a result counts. Pure."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Mapping
from typing import NamedTuple

from blixard.model.replicated.health import LOSSY_PERCENT, LinkFault, LinkRole
from blixard.model.replicated.members import MemberRole
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.nodes.health import health_of
from blixard.state.nodes.links import renews_through_peer

ROTATING_PEERS = 2
"""How many further peers a round probes in turn. Its cost then does not grow with the cluster."""
SUSPECTS_MAX = 8
"""The rotation pauses at this many suspects, which bounds the report when a switch fails."""
CLEAN_ROUNDS = 12
"""A lossy link counts as repaired after this many rounds in a row without any loss."""
LOSS_CHANGE_PERCENT = 30
"""A smaller change is within the error of a measurement, and is not worth a new report."""


class Link(NamedTuple):
    """One ``HOST:PORT`` of a peer."""

    address: str
    role: LinkRole


class PeerLinks(NamedTuple):
    """What one round has found about a peer. The default value means that all links work."""

    faults: tuple[LinkFault, ...] = ()
    is_cut: bool = False


def links_to(state: ClusterState, node: str, peer: str) -> list[Link]:
    """Return the links from `node` to a peer. A node behind NAT has no link that probes can use."""
    own, member = state.members.get(node), state.members[peer]
    if own is None or own.relays or member.relays or not member.address:
        return []
    preferred, *standby = member.addresses
    links = [Link(preferred, LinkRole.PREFERRED), *(Link(a, LinkRole.STANDBY) for a in standby)]
    if address := health_of(state, peer).migration_address:
        links.append(Link(address, LinkRole.MIGRATION))
    return links


def is_voter(state: ClusterState, node: str) -> bool:
    """Return whether the members table lists a node as a voter."""
    return node in state.members and state.members[node].role is MemberRole.VOTER


def constant_peers(state: ClusterState, node: str) -> set[str]:
    """Return the peers that a node probes in every round. The quorum depends on these links."""
    if not is_voter(state, node):
        return set()
    voters = (voter.name for voter in state.voters() if not unreachable_since(state, voter.name))
    return {*voters, *(name for name in state.leases if renews_through_peer(state, name))} - {node}


def next_in_turn(peers: Collection[str], last: str) -> list[str]:
    """Return the peers that follow `last` in the order of their names."""
    names = sorted(peers)
    first = bisect_right(names, last)
    return (names[first:] + names[:first])[:ROTATING_PEERS]


class LossHistory:
    """Turns the loss of each round, which varies by chance, into a figure that rarely changes."""

    def __init__(self, recorded: Mapping[str, int]) -> None:
        self._percent = dict(recorded)
        self._rounds_left = dict.fromkeys(recorded, CLEAN_ROUNDS)

    def record(self, address: str, percent: int) -> int:
        """Record a round, and return the loss to report, or 0 if the link is not lossy."""
        if address not in self._percent:
            if percent >= LOSSY_PERCENT:
                self._percent[address], self._rounds_left[address] = percent, 1
        elif percent:
            self._rounds_left[address] = CLEAN_ROUNDS
            if abs(percent - self._percent[address]) >= LOSS_CHANGE_PERCENT:
                self._percent[address] = max(percent, LOSSY_PERCENT)
        else:
            self._rounds_left[address] -= 1
            if not self._rounds_left[address]:
                del self._percent[address], self._rounds_left[address]
        return self._percent.get(address, 0)


class LinkHistory:
    """Accepts a peer's result once two rounds in a row have had it, so one loss changes nothing."""

    def __init__(self, confirmed: Mapping[str, PeerLinks]) -> None:
        self.confirmed = dict(confirmed)
        """The peers with faults."""
        self._latest = dict(confirmed)

    @property
    def suspects(self) -> set[str]:
        """The peers that have a fault, or had one in their last round."""
        return {*self.confirmed, *self._latest}

    def down_addresses(self) -> set[str]:
        """Return the addresses that were down in their last round."""
        faults = (fault for found in self._latest.values() for fault in found.faults)
        return {fault.address for fault in faults if fault.is_down}

    def record(self, results: Mapping[str, PeerLinks], members: Collection[str]) -> None:
        """Record a round, and forget the peers that are no longer members."""
        working = PeerLinks()
        repeated = {
            peer: found
            for peer, found in results.items()
            if found == self._latest.get(peer, working)
        }

        def faulty(by_peer: Mapping[str, PeerLinks]) -> dict[str, PeerLinks]:
            return {p: found for p, found in by_peer.items() if found != working and p in members}

        self.confirmed = faulty(self.confirmed | repeated)
        self._latest = faulty({**self._latest, **results})
