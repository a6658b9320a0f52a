"""The Raft safety invariants, one per class (Raft paper, figure 3).

The classes take plain values, so any Raft simulation can use them. They do not trust the core:
commitment is checked against the contents of the disks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from blixard.consensus.core.messages import ConfState, Entry

# Maps (node, index) to the term of that entry on the node's disk. The result is 0 if a snapshot
# covers the entry, and None if the entry is missing.
TermOnDisk = Callable[[int, int], int | None]


class Violation(AssertionError):
    """An invariant does not hold."""


class ElectionSafety:
    """At most one leader per term, and one vote per node and term, even across crashes."""

    def __init__(self) -> None:
        self._leaders: dict[int, int] = {}
        self._votes: dict[tuple[int, int], int] = {}

    def leads(self, node: int, term: int) -> None:
        """Record that ``node`` leads ``term``."""
        known = self._leaders.setdefault(term, node)
        if known != node:
            raise Violation(f"nodes {known} and {node} both lead term {term}")

    def votes(self, node: int, term: int, candidate: int) -> None:
        """Record that ``node`` has granted its vote to ``candidate``."""
        known = self._votes.setdefault((node, term), candidate)
        if known != candidate:
            raise Violation(f"node {node} voted for {known} and {candidate} in term {term}")


class LogMatching:
    """An entry's index and term identify the entry and all entries before it."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], tuple[int, Entry]] = {}

    def written(self, node: int, previous_term: int, entries: Sequence[Entry]) -> None:
        """Record that ``node`` writes entries after an entry of ``previous_term``."""
        known = self._known
        for entry in entries:
            found = known.setdefault((entry.index, entry.term), (previous_term, entry))
            if found[1] is not entry and found[1] != entry:
                raise Violation(f"node {node} has {entry}, others {found[1]}")
            if found[0] != previous_term:
                raise Violation(
                    f"before entry {entry.term}/{entry.index} node {node} has one of term "
                    f"{previous_term}, others of {found[0]}"
                )
            previous_term = entry.term

    def withdrawn(self, entries: Sequence[Entry]) -> None:
        """Forget entries that only the leader had and failed to store, so their indexes can be
        reused.
        """
        for entry in entries:
            del self._known[entry.index, entry.term]


class Commitment:
    """A committed entry is durable on a quorum, is in every later leader's log, and never
    changes.
    """

    def __init__(self, first_index: int) -> None:
        self._offset = first_index
        # For each committed index: the entry, and the term of the leader that committed it.
        self._entries: list[Entry] = []
        self._terms: list[int] = []
        self._seen: dict[int, int] = {}

    @property
    def last_index(self) -> int:
        """The last index that some leader has committed."""
        return self._offset + len(self._entries) - 1

    def restarted(self, node: int) -> None:
        """Record a restart, in which ``node`` may lose its commit index but nothing else."""
        self._seen.pop(node, None)

    def moved(self, node: int, index: int) -> None:
        """Record that ``node`` has advanced its commit index to ``index``."""
        if index < self._seen.get(node, 0):
            raise Violation(f"node {node}'s commit index fell from {self._seen[node]} to {index}")
        self._seen[node] = index

    def committed(
        self, term: int, entries: Sequence[Entry], state: ConfState, on_disk: TermOnDisk
    ) -> None:
        """Record that the leader of ``term`` is the first to commit ``entries``."""
        last = entries[-1]
        for half in (state.voters, state.voters_outgoing):
            have = [v for v in half if on_disk(v, last.index) in (last.term, 0)]
            if half and len(have) <= len(half) // 2:
                raise Violation(
                    f"{last.term}/{last.index} is committed in term {term}, but only {have} of "
                    f"{half} have it on disk"
                )
        self._entries += entries
        self._terms += [term] * len(entries)

    def check_leader(self, node: int, term: int, term_in_log: Callable[[int], int | None]) -> None:
        """Check that ``node``, the new leader of ``term``, has all previously committed entries."""
        position = len(self._terms) - 1
        while position >= 0 and self._terms[position] >= term:
            position -= 1
        if position >= 0:
            entry = self._entries[position]
            if term_in_log(entry.index) not in (entry.term, 0):
                raise Violation(
                    f"node {node} leads term {term} without the committed entry "
                    f"{entry.term}/{entry.index}"
                )

    def at(self, index: int) -> Entry:
        """The committed entry at ``index``."""
        return self._entries[index - self._offset]


class StateMachineSafety:
    """All nodes apply the same entries in order and reach the same state."""

    def __init__(self, commitment: Commitment) -> None:
        self._commitment = commitment
        self._states: dict[int, int] = {}

    def applies(self, node: int, previous: int, entries: Sequence[Entry]) -> None:
        """Record that ``node`` applies entries after index ``previous``."""
        for entry in entries:
            previous += 1
            if entry.index != previous or previous > self._commitment.last_index:
                raise Violation(f"node {node} applies {entry.index} after {previous - 1}")
            committed = self._commitment.at(previous)
            if committed is not entry and committed != entry:
                raise Violation(f"node {node} applies {entry}, committed is {committed}")

    def has_state(self, node: int, index: int, digest: int) -> None:
        """Record that the state of ``node`` has ``digest`` after entry ``index``."""
        known = self._states.setdefault(index, digest)
        if known != digest:
            raise Violation(f"node {node}'s state after {index} differs from others'")


class Acknowledged:
    """No acknowledged write is lost, and every later read sees it."""

    def __init__(self) -> None:
        # Maps the index of each acknowledged entry to its term.
        self._written: dict[int, int] = {}
        self._last_index = 0
        self._reads: dict[bytes, int] = {}

    @property
    def count(self) -> int:
        """How many commands are acknowledged."""
        return len(self._written)

    def write(self, index: int, term: int) -> None:
        """Record that a command was acknowledged to its client."""
        self._written[index] = term
        self._last_index = max(self._last_index, index)

    def read_begins(self, context: bytes) -> None:
        """Record the start of a read, which must see all writes acknowledged so far."""
        self._reads[context] = self._last_index

    def read_ends(self, node: int, context: bytes, index: int) -> None:
        """Record that a read is served once ``index`` is applied."""
        needed = self._reads.pop(context, 0)
        if index < needed:
            raise Violation(f"a read at node {node} passes at {index}, {needed} was acknowledged")

    def is_read_pending(self, context: bytes) -> bool:
        """Whether a read has begun and not ended."""
        return context in self._reads

    def check_all_present(self, state: ConfState, on_disk: TermOnDisk) -> None:
        """Check that every acknowledged entry is durable on a quorum of ``state``."""
        for half in (state.voters, state.voters_outgoing):
            for index, term in self._written.items():
                have = [voter for voter in half if on_disk(voter, index) in (term, 0)]
                if half and len(have) <= len(half) // 2:
                    raise Violation(
                        f"{term}/{index} was acknowledged, but only {have} of {half} have it"
                    )
