"""Defines the membership interface that the Raft engine offers in addition to `Consensus`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Protocol

import msgspec

from blixard.consensus.core.messages import ConfChange, ConfState


class RaftStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The current Raft status of this node. `leader` is 0 if no leader is known."""

    node: int
    leader: int
    term: int
    commit: int
    applied: int
    configuration: ConfState

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader."""
        return self.leader == self.node


class MemberProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The leader's view of a member: its match index and whether it responds."""

    matched: int
    active: bool


class Membership(Protocol):
    """Access to the Raft members, which are identified by node ID."""

    def status(self) -> RaftStatus:
        """Return the current status."""

    def watch_status(self) -> AsyncIterator[RaftStatus]:
        """Yield the status now and on each leader, term or configuration change until shutdown."""

    def member_progress(self) -> Mapping[int, MemberProgress]:
        """Return each member's replication progress; empty unless this node is the leader."""

    async def change_configuration(self, change: ConfChange) -> ConfState:
        """Change the configuration and return the new configuration once it is applied locally.

        Raises FAILED_PRECONDITION if this node is not the leader, CONFLICT if another change is in
        progress or the change is invalid, and UNAVAILABLE if leadership is lost meanwhile.
        """

    async def transfer_leadership(self, to: int) -> None:
        """Transfer leadership to a voter and return once another member is the leader.

        Raises FAILED_PRECONDITION if this node is not the leader or `to` is not a voter, and
        UNAVAILABLE if the transfer times out.
        """
