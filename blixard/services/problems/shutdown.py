"""Says whether the host of each drained node can be shut down. Pure."""

from __future__ import annotations

from blixard.model.placement import NodeState
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.services.problems.topology import VoterTopology
from blixard.state.migration.drain import node_state


def shutdown_blockers(facts: Facts) -> dict[str, str]:
    """Return, for each drained node, why its host must keep running, or '' if it can go down."""
    state, topology = facts.state, VoterTopology(facts)
    drained = {name for name in state.cordons if node_state(state, name) is NodeState.DRAINED}
    return {name: _blocker(facts, topology, name, drained) for name in sorted(drained)}


def _blocker(facts: Facts, topology: VoterTopology, name: str, drained: set[str]) -> str:
    lock = facts.state.maintenance_lock
    if lock is not None and name not in lock.nodes:
        return "ask the owner of the maintenance lock before you shut this host down"
    if facts.uses_etcd or not facts.has_quorum:
        return "before you shut this host down, check that the quorum does not need it"
    if not topology.survives([name]):
        missing = set(topology.voters) - set(topology.reachable) - {name}
        wait = f". Wait for {join_names(missing)} to return" if missing else ""
        return f"the cluster loses its quorum if you shut this host down{wait}"
    # The page of each drained host would otherwise allow a shutdown at the same time.
    candidates = drained if lock is None else set(lock.nodes)
    if not topology.survives(candidates):
        others = join_names(candidates - {name})
        return (
            f"the cluster loses its quorum if this host is off together with {others}. First "
            "acquire the maintenance lock for only the hosts that you shut down"
        )
    return ""
