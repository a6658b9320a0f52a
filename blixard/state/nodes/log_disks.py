"""Records which members have a slow log disk, and tells how that affects the quorum."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.log_disk import CRITICAL_FLUSH_MS, ReportFlushTime
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.outcome import Refused


class SlowVoter(NamedTuple):
    """A voter for whose slow disk every commit waits."""

    flush_ms: int
    name: str

    @property
    def is_critical(self) -> bool:
        """Whether leases can expire during an election."""
        return self.flush_ms >= CRITICAL_FLUSH_MS

    def describe(self) -> str:
        """Return a clause for messages."""
        return (
            f"the quorum depends on {self.name}, whose log disk takes "
            f"{self.flush_ms / 1000:.1f} s for a flush"
        )


def report(
    state: ClusterState, command: c.Command, body: ReportFlushTime
) -> tuple[ClusterState, str]:
    """Record the flush time of the proposing member."""
    name = command.proposer
    if (member := state.members.get(name)) is None:
        raise Refused(Code.NOT_FOUND, f"there is no member {name}", field="name")
    member = replace(member, slow_flush_ms=body.slow_flush_ms or UNSET)
    return replace(state, members=state.members.insert(name, member)), name


def slowest_needed_voter(state: ClusterState, without: Collection[str] = ()) -> SlowVoter | None:
    """Return the slowest voter of the fastest quorum that remains without the given members.

    Returns None if that quorum has no slow disk, or if no quorum remains.
    """
    voters = state.voters()
    remaining = sorted(
        SlowVoter(voter.slow_flush_ms or 0, voter.name)
        for voter in voters
        if voter.name not in without and not unreachable_since(state, voter.name)
    )
    last = len(voters) // 2
    return remaining[last] if last < len(remaining) and remaining[last].flush_ms else None
