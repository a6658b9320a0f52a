"""Provides the `Membership` view for a cluster whose log is in etcd.

The members table in the replicated state is the only record of membership, so there is no Raft
configuration to keep in step with it. The appender is reported as the leader.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.messages import ConfState
from blixard.consensus.etcd.presence import Attendance
from blixard.consensus.raft.membership import Following, Standing
from blixard.model.errors import BlixardError, Code


class EtcdMembership:
    """Implements the read methods of `Membership` for a node whose log is in etcd.

    :param configuration: returns the cluster's members according to the applied state.
    """

    def __init__(
        self, attendance: Attendance, applied: Watermark, configuration: Callable[[], ConfState]
    ) -> None:
        self._attendance = attendance
        self._applied = applied
        self._configuration = configuration

    def standing(self) -> Standing:
        """See `Membership`. The commit index is reported as this node's applied index."""
        return Standing(
            node=self._attendance.number,
            leader=self._attendance.leader,
            term=self._attendance.elected,
            commit=self._applied.value,
            applied=self._applied.value,
            configuration=self._configuration(),
        )

    async def standings(self) -> AsyncIterator[Standing]:
        """See `Membership`."""
        previous = None
        async for _ in self._attendance.moments.watch():
            standing = self.standing()
            if previous is None or _told(standing) != _told(previous):
                previous = standing
                yield standing

    def following(self) -> Mapping[int, Following]:
        """See `Membership`. etcd does not track progress, so every node counts as caught up."""
        if self._attendance.office is None:
            return {}
        configuration, registered = self._configuration(), self._attendance.numbers
        return {
            number: Following(matched=self._applied.value, active=number in registered)
            for number in (*configuration.voters, *configuration.learners)
        }


def _told(standing: Standing) -> tuple[object, ...]:
    return standing.leader, standing.term, standing.configuration


def unsupported(what: str) -> BlixardError:
    """Return the UNSUPPORTED error for a call that only applies to the Raft engine."""
    return BlixardError(
        Code.UNSUPPORTED,
        f"this cluster stores its log in etcd, so {what}: etcd's operator manages its members and "
        "its leader with etcdctl member and etcdctl move-leader",
    )
