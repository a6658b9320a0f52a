"""Computes the configuration that results from a membership change (thesis, 4.1-4.3).

The functions are pure. They return a new configuration and new per-node progress without modifying
the old values, so a rejected change has no effect.

"Thesis" in comments is Ongaro, "Consensus: Bridging Theory and Practice" (2014).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from blixard.consensus.core.errors import ConfChangeRejected
from blixard.consensus.core.messages import (
    NO_NODE,
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    ConfState,
)
from blixard.consensus.core.progress import Progress
from blixard.consensus.core.tracker import Tracker


class ChangeResult(NamedTuple):
    """A configuration and the replication progress of each of its nodes."""

    conf_state: ConfState
    progress: dict[int, Progress]


def apply_change(tracker: Tracker, change: ConfChange, last_index: int) -> ChangeResult:
    """Return the configuration after ``change``. A new node's next index is ``last_index``.

    Raises `ConfChangeRejected` if the change is invalid.
    """
    if change.leaves_joint:
        return leave_joint(tracker)
    if change.enters_joint:
        return enter_joint(tracker, change.changes, last_index, auto_leave=change.auto_leave)
    return apply_simple_change(tracker, change.changes, last_index)


def apply_simple_change(
    tracker: Tracker, changes: Iterable[ConfChangeSingle], last_index: int
) -> ChangeResult:
    """Apply a change without joint consensus.

    The change may affect at most one voter, and any number of learners.
    """
    if tracker.joint:
        raise ConfChangeRejected("can't apply simple config change in joint config")
    draft = _Draft(tracker, last_index)
    before = set(draft.voters)
    draft.apply(changes)
    # Majorities are only guaranteed to overlap if the old and new voter sets differ by at most one
    # voter (thesis, 4.1).
    if len(before ^ draft.voters) > 1:
        raise ConfChangeRejected("more than one voter changed without entering joint config")
    return draft.result()


def enter_joint(
    tracker: Tracker, changes: Iterable[ConfChangeSingle], last_index: int, *, auto_leave: bool
) -> ChangeResult:
    """Enter a joint configuration whose outgoing half (C_old) is the current set of voters."""
    if tracker.joint:
        raise ConfChangeRejected("config is already joint")
    draft = _Draft(tracker, last_index)
    if not draft.voters:
        raise ConfChangeRejected("can't make a zero-voter config joint")
    draft.outgoing = set(draft.voters)
    draft.apply(changes)
    draft.auto_leave = auto_leave
    return draft.result()


def leave_joint(tracker: Tracker) -> ChangeResult:
    """Leave the joint configuration, removing the nodes that are only in the outgoing half."""
    if not tracker.joint:
        raise ConfChangeRejected("can't leave a non-joint config")
    draft = _Draft(tracker, 0)
    for node in draft.learners_next:
        draft.learners.add(node)
        draft.progress[node].learner = True
    for node in draft.outgoing - draft.voters - draft.learners:
        del draft.progress[node]
    draft.learners_next, draft.outgoing, draft.auto_leave = set(), set(), False
    return draft.result()


def restore(tracker: Tracker, conf_state: ConfState, last_index: int) -> ChangeResult:
    """Return a configuration from a snapshot or storage, with fresh progress for every node."""
    progress = {
        node: tracker.new_progress(max(last_index, 1), learner=node in conf_state.learners)
        for node in (
            *conf_state.voters,
            *conf_state.voters_outgoing,
            *conf_state.learners,
            *conf_state.learners_next,
        )
    }
    return ChangeResult(conf_state, progress)


class _Draft:
    """A mutable copy of a configuration to which changes are applied."""

    def __init__(self, tracker: Tracker, last_index: int) -> None:
        state = tracker.conf_state
        self.voters, self.outgoing = set(state.voters), set(state.voters_outgoing)
        self.learners, self.learners_next = set(state.learners), set(state.learners_next)
        self.auto_leave = state.auto_leave
        self.progress = {node: progress.copy() for node, progress in tracker.progress.items()}
        self._tracker, self._last_index = tracker, last_index

    def apply(self, changes: Iterable[ConfChangeSingle]) -> None:
        """Apply the individual changes in order."""
        for change in changes:
            if change.node == NO_NODE:
                continue
            if change.op is ConfChangeOp.ADD_VOTER:
                self._add_voter(change.node)
            elif change.op is ConfChangeOp.ADD_LEARNER:
                self._add_learner(change.node)
            elif change.op is ConfChangeOp.REMOVE:
                self._remove(change.node)
        if not self.voters:
            raise ConfChangeRejected("removed all voters")

    def result(self) -> ChangeResult:
        """Return the resulting configuration."""
        state = ConfState(
            voters=tuple(sorted(self.voters)),
            learners=tuple(sorted(self.learners)),
            voters_outgoing=tuple(sorted(self.outgoing)),
            learners_next=tuple(sorted(self.learners_next)),
            auto_leave=self.auto_leave,
        )
        return ChangeResult(state, self.progress)

    def _add_voter(self, node: int) -> None:
        if node not in self.progress:
            self._track(node, learner=False)
        self.progress[node].learner = False
        self.learners.discard(node)
        self.learners_next.discard(node)
        self.voters.add(node)

    def _add_learner(self, node: int) -> None:
        if node not in self.progress:
            self._track(node, learner=True)
            self.learners.add(node)
            return
        self.voters.discard(node)
        if node in self.outgoing:
            # The node still votes in the outgoing half and cannot be a learner at the same time.
            self.learners_next.add(node)
        else:
            self.progress[node].learner = True
            self.learners.add(node)

    def _remove(self, node: int) -> None:
        if node not in self.progress:
            return
        self.voters.discard(node)
        self.learners.discard(node)
        self.learners_next.discard(node)
        if node not in self.outgoing:
            del self.progress[node]

    def _track(self, node: int, *, learner: bool) -> None:
        self.progress[node] = self._tracker.new_progress(max(self._last_index, 1), learner=learner)
