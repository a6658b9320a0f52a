"""Observes a Raft core at each step and passes its actions to the invariants."""

from __future__ import annotations

from blixard.consensus.core.errors import Compacted, Unavailable
from blixard.consensus.core.messages import Role
from blixard.consensus.core.node import RawNode
from blixard.consensus.core.ready import Ready
from tests.system.sim.core_invariants import (
    Acknowledged,
    Commitment,
    ElectionSafety,
    LogMatching,
    StateMachineSafety,
    TermOnDisk,
)

FIRST_INDEX = 1
_LEADER = Role.LEADER


class Invariants:
    """All invariants of one cluster."""

    def __init__(self, on_disk: TermOnDisk) -> None:
        self.on_disk = on_disk
        self.elections = ElectionSafety()
        self.matching = LogMatching()
        self.commitment = Commitment(FIRST_INDEX + 1)
        self.machines = StateMachineSafety(self.commitment)
        self.acknowledged = Acknowledged()


class CoreObserver:
    """Observes the core of one node."""

    def __init__(self, number: int, invariants: Invariants) -> None:
        self._number = number
        self._invariants = invariants

    def ready(self, node: RawNode, ready: Ready) -> None:
        """Check a Ready that the core has produced."""
        if ready.soft_state is not None and ready.soft_state.role is _LEADER:
            self._new_leader(node)
        if ready.entries:
            first = ready.entries[0]
            self._invariants.matching.written(
                self._number, node._raft.log.term(first.index - 1), ready.entries
            )
        if ready.hard_state is not None:
            self.commit(node, ready.hard_state.commit)

    def withdrawn(self, ready: Ready) -> None:
        """Record that the core has withdrawn the entries of a Ready."""
        self._invariants.matching.withdrawn(ready.entries)

    def commit(self, node: RawNode, commit: int) -> None:
        """Record that the core has committed all entries up to ``commit``.

        Call this before applying a configuration change, because those entries were committed under
        the old configuration.
        """
        commitment = self._invariants.commitment
        commitment.moved(self._number, commit)
        last = commitment.last_index
        if commit <= last:
            return
        raft = node._raft
        entries = raft.log.slice(last + 1, commit + 1, 2**62)
        commitment.committed(raft.term, entries, raft.tracker.conf_state, self._invariants.on_disk)

    def _new_leader(self, node: RawNode) -> None:
        self._invariants.elections.leads(self._number, node.term)
        self._invariants.commitment.check_leader(
            self._number, node.term, lambda index: term_in_log(node, index)
        )


def term_in_log(node: RawNode, index: int) -> int | None:
    """Return the term of an entry: 0 if a snapshot covers it, None if it is missing."""
    try:
        return node._raft.log.term(index)
    except Compacted:
        return 0
    except Unavailable:
        return None
