"""What must hold at every step of every run, one class each (Raft paper, figure 3).

They take plain values, so that any simulation of Raft can use them, and believe nothing that the
core concludes: whether something is committed is judged by what is on the disks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from blixard.consensus.core.messages import ConfState, Entry

# (node, index) -> the term of that entry on the node's disk, 0 where a snapshot covers it, or
# None where it has none.
TermOnDisk = Callable[[int, int], int | None]


class Violation(AssertionError):
    """An invariant does not hold."""


class ElectionSafety:
    """At most one leader a term, and one vote a node and term, crashes or not."""

    def __init__(self) -> None:
        self._leaders: dict[int, int] = {}
        self._votes: dict[tuple[int, int], int] = {}

    def leads(self, node: int, term: int) -> None:
        """``node`` leads ``term``."""
        known = self._leaders.setdefault(term, node)
        if known != node:
            raise Violation(f"nodes {known} and {node} both lead term {term}")

    def votes(self, node: int, term: int, candidate: int) -> None:
        """``node`` has told ``candidate`` that it has its vote."""
        known = self._votes.setdefault((node, term), candidate)
        if known != candidate:
            raise Violation(f"node {node} voted for {known} and {candidate} in term {term}")


class LogMatching:
    """An entry's index and term name it, and with it everything before it."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], tuple[int, Entry]] = {}

    def written(self, node: int, previous_term: int, entries: Sequence[Entry]) -> None:
        """``node`` writes entries that follow on one of ``previous_term``."""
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

    def taken_back(self, entries: Sequence[Entry]) -> None:
        """A leader could not store them, and nobody else has them: others may get their names."""
        for entry in entries:
            del self._known[entry.index, entry.term]


class Commitment:
    """What is committed is on a quorum's disks, is in every later leader's log, and stays."""

    def __init__(self, first_index: int) -> None:
        self._offset = first_index
        # Of each committed index: the entry, and the term of the leader that committed it.
        self._entries: list[Entry] = []
        self._terms: list[int] = []
        self._seen: dict[int, int] = {}

    @property
    def last_index(self) -> int:
        """The last index that some leader has committed."""
        return self._offset + len(self._entries) - 1

    def restarted(self, node: int) -> None:
        """``node`` may have lost its commit index, but nothing else."""
        self._seen.pop(node, None)

    def moved(self, node: int, index: int) -> None:
        """``node`` takes everything up to ``index`` as committed."""
        if index < self._seen.get(node, 0):
            raise Violation(f"node {node}'s commit index fell from {self._seen[node]} to {index}")
        self._seen[node] = index

    def committed(
        self, term: int, entries: Sequence[Entry], state: ConfState, on_disk: TermOnDisk
    ) -> None:
        """The leader of ``term`` commits ``entries``, the first ones that nobody had."""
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
        """``node`` begins to lead ``term``: it needs all that was committed before."""
        place = len(self._terms) - 1
        while place >= 0 and self._terms[place] >= term:
            place -= 1
        if place >= 0:
            entry = self._entries[place]
            if term_in_log(entry.index) not in (entry.term, 0):
                raise Violation(
                    f"node {node} leads term {term} without the committed entry "
                    f"{entry.term}/{entry.index}"
                )

    def at(self, index: int) -> Entry:
        """The committed entry at ``index``."""
        return self._entries[index - self._offset]


class StateMachineSafety:
    """All nodes apply the same entries, in order, and come to the same state."""

    def __init__(self, commitment: Commitment) -> None:
        self._commitment = commitment
        self._states: dict[int, int] = {}

    def applies(self, node: int, previous: int, entries: Sequence[Entry]) -> None:
        """``node``, which has applied ``previous``, applies entries."""
        for entry in entries:
            previous += 1
            if entry.index != previous or previous > self._commitment.last_index:
                raise Violation(f"node {node} applies {entry.index} after {previous - 1}")
            committed = self._commitment.at(previous)
            if committed is not entry and committed != entry:
                raise Violation(f"node {node} applies {entry}, committed is {committed}")

    def has_state(self, node: int, index: int, digest: int) -> None:
        """``node`` has ``digest`` after ``index``."""
        known = self._states.setdefault(index, digest)
        if known != digest:
            raise Violation(f"node {node}'s state after {index} differs from others'")


class Acknowledged:
    """Nothing that a client was told is lost, and no read misses it."""

    def __init__(self) -> None:
        # index -> term of what some client knows to be applied.
        self._written: dict[int, int] = {}
        self._last_index = 0
        self._reads: dict[bytes, int] = {}

    @property
    def count(self) -> int:
        """How many commands are acknowledged."""
        return len(self._written)

    def write(self, index: int, term: int) -> None:
        """A client is told that its command was applied."""
        self._written[index] = term
        self._last_index = max(self._last_index, index)

    def read_begins(self, context: bytes) -> None:
        """A client asks: whatever is acknowledged by now it has to see."""
        self._reads[context] = self._last_index

    def read_ends(self, node: int, context: bytes, index: int) -> None:
        """A client may read once ``index`` is applied."""
        needed = self._reads.pop(context, 0)
        if index < needed:
            raise Violation(f"a read at node {node} passes at {index}, {needed} was acknowledged")

    def read_waits(self, context: bytes) -> bool:
        """Whether a read has begun and not ended."""
        return context in self._reads

    def all_present(self, state: ConfState, on_disk: TermOnDisk) -> None:
        """At the end of a run: each one is on the disks of a quorum of ``state``."""
        for half in (state.voters, state.voters_outgoing):
            for index, term in self._written.items():
                have = [voter for voter in half if on_disk(voter, index) in (term, 0)]
                if half and len(have) <= len(half) // 2:
                    raise Violation(
                        f"{term}/{index} was acknowledged, but only {have} of {half} have it"
                    )
