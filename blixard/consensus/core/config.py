"""Defines the settings of a Raft node. All members should use the same values, except the ID."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from blixard.consensus.core.messages import NO_NODE
from blixard.consensus.core.storage import NO_LIMIT
from blixard.model.errors import invalid


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a node. Times are in ticks and sizes are in bytes.

    :param id: the ID of this node; must not be 0.
    :param random: given n, returns a number from 0 to n - 1. Randomizes the election timeout.
    :param election_tick: minimum election timeout. The actual timeout is random, up to twice this
        value.
    :param heartbeat_tick: heartbeat interval; must be less than ``election_tick``.
    :param idle_heartbeat_tick: a longer heartbeat interval, which applies while all nodes have the
        whole log and have answered the last heartbeat.
    :param applied: the state machine's applied index at startup.
    :param max_size_per_message: size limit for the entries in one APP (AppendEntries) message. One
        entry is always allowed.
    :param max_committed_size_per_ready: size limit for ``Ready.committed_entries``. One entry is
        always allowed. The limit is needed because the entire log may have to be applied after a
        restart.
    :param max_uncommitted_size: size limit for the leader's uncommitted entries, beyond which
        proposals are dropped. A proposal is always accepted if nothing is uncommitted.
    :param max_inflight_messages: limit on unacknowledged APP messages with entries, per node.
    :param max_inflight_bytes: size limit for those messages. One message is always allowed.
    :param check_quorum: a leader steps down if it has not heard from a quorum for an election
        timeout. Also, a node does not vote if it has heard from a leader within that time.
    :param pre_vote: check that an election can be won before increasing the term (Ongaro's Raft
        thesis, section 9.6).
    :param step_down_on_removal: a leader steps down when it applies its own removal or demotion.
    :param disable_conf_change_validation: append configuration changes without checking them
        against the applied state, for callers that validate changes themselves. Must be the same on
        every node, for this reason: a validating leader appends a change only after applying the
        previous change. A validating node relies on that rule at startup, and treats a change as
        committed if its log contains a later change.
    """

    id: int
    random: Callable[[int], int]
    election_tick: int = 10
    heartbeat_tick: int = 1
    idle_heartbeat_tick: int = 0
    applied: int = 0
    max_size_per_message: int = 1 << 20
    max_committed_size_per_ready: int = 4 << 20
    max_uncommitted_size: int = 1 << 30
    max_inflight_messages: int = 256
    max_inflight_bytes: int = NO_LIMIT
    check_quorum: bool = True
    pre_vote: bool = True
    step_down_on_removal: bool = True
    disable_conf_change_validation: bool = False

    def check(self) -> None:
        """Raise INVALID_ARGUMENT for settings that contradict each other."""
        if self.id == NO_NODE:
            raise invalid("id", "0 is reserved; a node ID must be a positive integer")
        if not 0 < self.heartbeat_tick < self.election_tick:
            raise invalid(
                "heartbeat_tick",
                f"{self.heartbeat_tick} must be from 1 to election_tick - 1 "
                f"({self.election_tick - 1}), so that a single lost heartbeat does not trigger an "
                "election",
            )
        if 2 * self.idle_heartbeat_tick > self.election_tick:
            raise invalid(
                "idle_heartbeat_tick",
                f"{self.idle_heartbeat_tick} must be at most half of election_tick, so that a lost "
                "heartbeat can be repeated in time",
            )
        for field in ("max_inflight_messages", "max_inflight_bytes", "max_uncommitted_size"):
            if getattr(self, field) < 1:
                raise invalid(field, f"{getattr(self, field)} must be at least 1")
