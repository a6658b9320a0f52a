"""Provides the `Membership` view for a cluster whose log is in etcd.

This engine has no Raft configuration of its own, so the reported configuration is derived from the
members table in the replicated state. The appender (the elected node that writes to the log) is
reported as the leader.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.messages import ConfState
from blixard.consensus.etcd.session import LeaseSession
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.errors import BlixardError, Code


@dataclass(frozen=True)
class EtcdMembership:
    """Implements the read methods of `Membership` for a node whose log is in etcd.

    :param configuration: returns the cluster's members according to the applied state.
    """

    session: LeaseSession
    applied: Watermark
    configuration: Callable[[], ConfState]

    def status(self) -> RaftStatus:
        """Return the status, with this node's applied index as the commit index."""
        return RaftStatus(
            node=self.session.node_id,
            leader=self.session.leader,
            term=self.session.elected,
            commit=self.applied.value,
            applied=self.applied.value,
            configuration=self.configuration(),
        )

    async def watch_status(self) -> AsyncIterator[RaftStatus]:
        """Yield the status now and on each change of leader, term or configuration."""
        previous = None
        async for _ in self.session.changes.watch():
            status = self.status()
            if previous is None or _change_key(status) != _change_key(previous):
                previous = status
                yield status

    def member_progress(self) -> Mapping[int, MemberProgress]:
        """Report every member as caught up, because etcd does not track each node's progress."""
        if self.session.term is None:
            return {}
        configuration, registered = self.configuration(), self.session.node_ids
        return {
            number: MemberProgress(matched=self.applied.value, active=number in registered)
            for number in (*configuration.voters, *configuration.learners)
        }


def _change_key(status: RaftStatus) -> tuple[object, ...]:
    return status.leader, status.term, status.configuration


def unsupported_error(limitation: str) -> BlixardError:
    """Return the UNSUPPORTED error for a call that only applies to the Raft engine."""
    return BlixardError(
        Code.UNSUPPORTED,
        f"this cluster stores its log in etcd, so {limitation}: etcd's operator manages its "
        "members and its leader with etcdctl member and etcdctl move-leader",
    )
