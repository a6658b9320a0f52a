"""Detects clock skew by comparing this node's wall clock with those of the other nodes.

The module does no I/O: the clocks are passed in. The voters' clocks are the reference. If a quorum
of voters agrees on the time, a node that differs is wrong. If no quorum agrees, as can happen in a
cluster of two, the correct time is unknown and no clock is considered wrong.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple

from msgspec import UNSET, UnsetType

from blixard.model.cluster import CLOCKS_DIFFER_MS
from blixard.model.syntax.durations import roughly
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import is_too_old_to_serve

TOLERANCE_MS = CLOCKS_DIFFER_MS
"""How far two clocks may differ and both count as right."""
READING_TTL_SECONDS = 600.0
"""How long the last reading of an unreachable node's clock stays valid."""
VIEW_TTL_SECONDS = 1.0
"""How long a comparison of the clocks is cached. A change of voters is noticed within this time."""
CLOCK_STEP_MS = 500
"""The wall clock counts as reset if it moves by more than this relative to the monotonic clock."""
SPREAD_MAX_MS = 24 * 3600 * 1000
"""The maximum spread between the voters' clocks that `Clocks.age_ms` compensates for."""


class _View(NamedTuple):
    """The cached comparison of the clocks.

    The view is valid until the monotonic clock reaches `expires_at` or this node's wall clock is
    set. `base_ms` is the wall clock minus the monotonic clock when the view was computed.

    The other fields say how many milliseconds a clock is ahead of this node's clock. `offsets_ms`
    covers all other nodes, and `voters` covers the other voters. `quorum_offset_ms` is the offset
    of the time that a quorum agrees on, or None if no quorum agrees.
    """

    expires_at: float
    base_ms: float
    offsets_ms: Mapping[int, int]
    voters: tuple[int, ...]
    quorum_offset_ms: int | None

    @property
    def correction_ms(self) -> int:
        """The correction to add to this node's clock; 0 if the clock may be right."""
        return (
            self.quorum_offset_ms
            if self.quorum_offset_ms is not None and abs(self.quorum_offset_ms) > TOLERANCE_MS
            else 0
        )


class Clocks:
    """This node's clock, and its readings of other nodes' clocks.

    :param node: this node's name.
    :param own_ms: returns this node's wall clock in Unix milliseconds.
    :param monotonic: returns the seconds of a monotonic clock that also runs during suspend.
    :param voters: returns the member IDs of the current voters, whose clocks are the reference.
    :param local_id: returns this node's member ID.
    :param steps_down_on_skew: if True, this node stops accepting writes while its clock is wrong.
        If False, the node continues and uses the quorum's time.
    """

    def __init__(
        self,
        node: str,
        own_ms: Callable[[], int],
        *,
        monotonic: Callable[[], float],
        voters: Callable[[], Collection[int]] = tuple,
        local_id: Callable[[], int] = lambda: 0,
        steps_down_on_skew: bool = True,
    ) -> None:
        self.own_ms = own_ms
        self.monotonic = monotonic
        self._node = node
        self._voters = voters
        self._local_id = local_id
        self._steps_down_on_skew = steps_down_on_skew
        # Per member: its clock minus the monotonic clock, and the time of the reading. These
        # offsets stay valid when this node's wall clock is set.
        self._readings: dict[int, tuple[float, float]] = {}
        self._cached_view = _View(0.0, 0.0, {}, (), None)
        self._age: tuple[float, float] | None = None

    def record_reading(self, member: int, now_ms: int, at: float) -> None:
        """Record that a member's clock read `now_ms` when the monotonic clock read `at`."""
        self._readings[member] = now_ms - at * 1000, at
        self._cached_view = self._cached_view._replace(expires_at=0.0)

    def ahead_ms(self, member: int) -> int | None:
        """Return how far a member's clock is ahead of the quorum's time, or None without a reading.

        If no quorum agrees, the offset is relative to this node's clock.
        """
        view = self._view()
        ahead = 0 if member == self._local_id() else view.offsets_ms.get(member)
        return None if ahead is None else ahead - (view.quorum_offset_ms or 0)

    def is_skewed(self, member: int) -> bool:
        """Return whether a quorum agrees on a time that differs from this member's clock."""
        ahead = self.ahead_ms(member)
        return (
            self._view().quorum_offset_ms is not None
            and ahead is not None
            and abs(ahead) > TOLERANCE_MS
        )

    @property
    def skew_error(self) -> str:
        """Why this node should neither lead nor accept writes; '' while its clock may be right."""
        behind = self._view().correction_ms
        if not behind or not self._steps_down_on_skew:
            return ""
        return (
            f"the clock of {self._node} is {roughly(abs(behind) / 1000)} "
            f"{'behind' if behind > 0 else 'ahead of'} a quorum of voters: correct the clock on "
            "that host with timedatectl set-ntp true or chronyc makestep. Until then this node "
            "rejects changes; the other nodes still accept them"
        )

    def now_ms(self) -> int:
        """Return this node's time, corrected if a quorum agrees that its clock is wrong."""
        return self.own_ms() + self._view().correction_ms

    def acceptable_times_ms(self) -> tuple[int, ...]:
        """Return the possible current times, against which a request's timestamp is checked.

        These are `now_ms` and, if no quorum agrees, the times of the other voters.
        """
        now_ms, view = self.now_ms(), self._view()
        if view.quorum_offset_ms is not None:
            return (now_ms,)
        return (now_ms, *(now_ms + ahead for ahead in view.voters))

    @property
    def is_certain(self) -> bool:
        """Whether enough clocks are known: a quorum agrees, or every voter's clock was read."""
        view = self._view()
        others = [voter for voter in self._voters() if voter != self._local_id()]
        return view.quorum_offset_ms is not None or all(
            voter in view.offsets_ms for voter in others
        )

    @property
    def is_trusted(self) -> bool:
        """Whether this node's clock is reliable enough to set a guest's clock.

        That is the case if this node's clock matches the time that a quorum agrees on. If no quorum
        agrees, every voter's clock must have been read, and must match this node's clock.
        """
        own_ms = self.own_ms()
        return self.is_certain and all(
            abs(ms - own_ms) <= TOLERANCE_MS for ms in self.acceptable_times_ms()
        )

    def age_ms(self, known_ms: int) -> int:
        """Return a lower bound for the current age of the replicated state.

        The *age* is a cluster-wide monotonic clock. Commands record its value in the state, and
        each node advances the value with its own monotonic clock between commands.

        The cluster stores the result of each request for retries, and expires the results by age.
        If no quorum agrees on the time, this method reduces the age by the spread between the
        earliest and the latest of the voters' clocks, so results are stored longer. A retried
        request then still finds its result, even if the request's timestamp came from a different
        node's clock.

        :param known_ms: the age that the state recorded at its newest command.
        """
        now = self.monotonic()
        age, at = self._age or (known_ms, now)
        age = max(age + (now - at) * 1000, known_ms)
        self._age = age, now
        times = self.acceptable_times_ms()
        return max(known_ms, int(age) - min(max(times) - min(times), SPREAD_MAX_MS))

    def command_ages(self, state: ClusterState) -> tuple[int | UnsetType, int | UnsetType]:
        """Return `age_ms` and `seen_age_ms` for a command that was decided on `state`."""
        if is_too_old_to_serve(state) and state.cluster_id:
            return UNSET, UNSET  # The oldest release could not read these fields.
        return self.age_ms(state.age_ms), state.age_ms

    def _view(self) -> _View:
        now = self.monotonic()
        was_set = abs(self.own_ms() - now * 1000 - self._cached_view.base_ms) > CLOCK_STEP_MS
        if was_set or now >= self._cached_view.expires_at:
            self._cached_view = self._compute_view(now)
        return self._cached_view

    def _compute_view(self, now: float) -> _View:
        own_ms, local_id, voters = self.own_ms(), self._local_id(), self._voters()
        others = {
            member: round(offset + now * 1000 - own_ms)
            for member, (offset, at) in self._readings.items()
            if member != local_id and now - at <= READING_TTL_SECONDS
        }
        voter_offsets = tuple(ahead for member, ahead in others.items() if member in voters)
        own = (0,) if local_id in voters or not voters else ()
        agreed = quorum_time_ms((*own, *voter_offsets), max(1, len(voters)))
        return _View(now + VIEW_TTL_SECONDS, own_ms - now * 1000, others, voter_offsets, agreed)


def quorum_time_ms(clocks: Iterable[int], voters: int) -> int | None:
    """Return the median of the clocks that a quorum agrees on, or None if no quorum agrees.

    :param clocks: the known clock offsets.
    :param voters: the total number of voters.
    """
    known = sorted(clocks)
    groups = [
        [clock for clock in known[first:] if clock - start <= TOLERANCE_MS]
        for first, start in enumerate(known)
    ]
    largest = max(groups, key=len, default=[])
    return largest[len(largest) // 2] if len(largest) > voters // 2 else None
