"""Computes which failures of hosts and relays a Raft quorum survives. Pure."""

from __future__ import annotations

from collections.abc import Collection
from itertools import combinations

from blixard.model.cluster import Member, MemberState
from blixard.model.problem import FaultTolerance
from blixard.model.transport import PathKind
from blixard.services.problems.facts import Facts
from blixard.state.liveness import unreachable_since
from blixard.state.nodes.links import is_cut


class VoterTopology:
    """The reachable voters, and the relays through which some of them communicate.

    A host is identified by its node's name. A relay's host without a node is identified by the
    relay's URL.

    :ivar indirect: for each pair of voters without a direct path, the relays that connect them.
    :ivar relay_hosts: the host of each of those relays.
    """

    def __init__(self, facts: Facts) -> None:
        voters = [member for member in facts.members if member.votes]
        self.voters = [voter.name for voter in voters]
        self.needed = len(voters) // 2 + 1
        self.reachable = sorted(voter.name for voter in voters if _is_reachable(facts, voter))
        self.indirect = {
            pair: relays
            for pair in combinations(self.reachable, 2)
            if (relays := _relays_between(facts, *pair)) is not None
        }
        hosts = {
            url: node
            for node, observed in sorted(facts.observations.items())
            for url in observed.hosted_relays
        }
        self.relay_hosts = {
            url: hosts.get(url, url) for relays in self.indirect.values() for url in relays
        }
        self._hosts = sorted({*self.reachable, *self.relay_hosts.values()})

    def survives(self, lost_hosts: Collection[str], *, relays_fail: bool = True) -> bool:
        """Return whether some voter could still lead, which needs paths to a majority.

        :param relays_fail: whether a relay fails together with its host.
        """
        remaining = [voter for voter in self.reachable if voter not in lost_hosts]
        lost_relay_hosts = lost_hosts if relays_fail else ()
        return any(
            sum(self._has_path(leader, voter, lost_relay_hosts) for voter in remaining)
            >= self.needed
            for leader in remaining
        )

    def critical_hosts(self) -> list[str]:
        """Return the hosts whose failure alone ends the quorum."""
        return [host for host in self._hosts if not self.survives([host])]

    def spare_hosts(self) -> int:
        """Return how many hosts can fail in the worst case. Seven voters tolerate at most three."""
        spare = 0
        while spare < len(self.reachable) - self.needed and all(
            map(self.survives, combinations(self._hosts, spare + 1))
        ):
            spare += 1
        return spare

    def _has_path(self, first: str, second: str, lost_hosts: Collection[str]) -> bool:
        relays = self.indirect.get((min(first, second), max(first, second)))
        return relays is None or any(self.relay_hosts[url] not in lost_hosts for url in relays)


def fault_tolerance(facts: Facts) -> FaultTolerance | None:
    """Return the fault tolerance, or None if the voters do not currently provide a quorum."""
    if facts.uses_etcd or not facts.has_quorum:
        return None
    topology = VoterTopology(facts)
    critical = (host for host in topology.critical_hosts() if host in facts.state.members)
    return FaultTolerance(spare_hosts=topology.spare_hosts(), critical_nodes=tuple(critical))


def _is_reachable(facts: Facts, voter: Member) -> bool:
    if facts.has_quorum and voter.state is MemberState.UNKNOWN:  # the leader's view is missing
        return not unreachable_since(facts.state, voter.name)
    return voter.state is not MemberState.UNREACHABLE


def _relays_between(facts: Facts, first: str, second: str) -> frozenset[str] | None:
    """Return the relays that connect two voters, or None if the voters need no relay."""
    if is_cut(facts.state, first, second):
        return frozenset()
    ends = [
        (observed, path)
        for node, peer in ((first, second), (second, first))
        if (observed := facts.observations.get(node)) is not None
        for path in observed.paths
        if path.node == peer
    ]
    paths = [path for _, path in ends]
    is_direct = any(path.path is PathKind.DIRECT for path in paths)
    # Each voter opens its own connection for Raft messages, so TCP must work in both directions.
    if is_direct or not any(path.tcp_unreachable for path in paths):
        return None
    if all(path.path is PathKind.NONE for path in paths):
        return frozenset()
    return frozenset.intersection(
        *(frozenset(relay.url for relay in end.relays if relay.connected) for end, _ in ends)
    )
