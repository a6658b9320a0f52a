"""Whose clock is wrong: what a node knows of the clocks of the day of all members, and its own.

Pure: clocks are asked through what is given. The voters' clocks are the measure. Where more than
half of the voters agree, who differs from them is wrong. Where no majority agrees, as in a cluster
of two, nobody can know who is right, and nobody is called wrong.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple

from msgspec import UNSET, UnsetType

from blixard.model.cluster import CLOCKS_DIFFER_MS
from blixard.model.command import CLOCKS_LEVEL
from blixard.model.durations import roughly
from blixard.state.cluster import ClusterState

TOLERANCE_MS = CLOCKS_DIFFER_MS
"""How far two clocks may differ and both count as right."""
KNOWN_SECONDS = 600.0
"""For so long it is believed that a member that says nothing still has the clock that it had."""
LOOK_SECONDS = 1.0
"""How soon it is noticed that there are other voters."""
SET_MS = 500
"""A clock that differs by so much from what it was was set."""
SPREAD_MAX_MS = 24 * 3600 * 1000
"""No result is kept for longer than this because clocks differ."""


class _View(NamedTuple):
    """What the clocks came to, until the steady clock shows `until` or this node's is set:
    `base_ms` is what that showed less what the steady one did.

    `others`: how far other members' clocks are ahead of this node's. `voters`: the same of voters
    alone. `agreed`: how far the time is ahead of it on which a majority agrees, None without one.
    """

    until: float
    base_ms: float
    others: Mapping[int, int]
    voters: tuple[int, ...]
    agreed: int | None

    @property
    def right_ahead_ms(self) -> int:
        """How far the right time is ahead of this node's clock; 0 where that may be right."""
        return self.agreed if self.agreed is not None and abs(self.agreed) > TOLERANCE_MS else 0


class Clocks:
    """The clocks of this node and of the members that it has heard.

    :param node: this node's name, and `here` its number.
    :param own_ms: this node's clock of the day, in ms of Unix time.
    :param steady: seconds of a clock that nobody sets, and that goes on while the host sleeps.
    :param voters: the numbers of those whose clocks are the measure, as it is now.
    :param steps_aside: whether a node with a wrong clock can leave changes to others. One that
        cannot goes on by the time of the majority.
    """

    def __init__(
        self,
        node: str,
        own_ms: Callable[[], int],
        *,
        steady: Callable[[], float],
        voters: Callable[[], Collection[int]] = tuple,
        here: Callable[[], int] = lambda: 0,
        steps_aside: bool = True,
    ) -> None:
        self.own_ms = own_ms
        self.steady = steady
        self._node = node
        self._voters = voters
        self._here = here
        self._steps_aside = steps_aside
        # What a member's clock shows less what the steady one shows, and when that was heard. So it
        # is seen when this node's clock is set.
        self._heard: dict[int, tuple[float, float]] = {}
        self._last = _View(0.0, 0.0, {}, (), None)
        self._age: tuple[float, float] | None = None

    def heard(self, member: int, now_ms: int, at: float) -> None:
        """A member's clock showed `now_ms` when the steady one showed `at`."""
        self._heard[member] = now_ms - at * 1000, at
        self._last = self._last._replace(until=0.0)

    def ahead_ms(self, member: int) -> int | None:
        """How far a member's clock is ahead of those of most voters, or of this node's where these
        do not agree. None where it was not heard.
        """
        view = self._view()
        ahead = 0 if member == self._here() else view.others.get(member)
        return None if ahead is None else ahead - (view.agreed or 0)

    def wrong(self, member: int) -> bool:
        """Whether a majority of the voters agrees on another time than this member has."""
        ahead = self.ahead_ms(member)
        return self._view().agreed is not None and ahead is not None and abs(ahead) > TOLERANCE_MS

    @property
    def trouble(self) -> str:
        """Why this node should neither lead nor take changes; '' while its clock may be right."""
        behind = self._view().right_ahead_ms
        if not behind or not self._steps_aside:
            return ""
        return (
            f"the clock of {self._node} is {roughly(abs(behind) / 1000)} "
            f"{'behind' if behind > 0 else 'ahead of'} those of most voters: set it right there, "
            "with timedatectl set-ntp true or chronyc makestep. Until then this node takes no "
            "changes, and others do"
        )

    def now_ms(self) -> int:
        """The time: this node's, unless a majority says that it is wrong."""
        return self.own_ms() + self._view().right_ahead_ms

    def times_ms(self) -> tuple[int, ...]:
        """What a caller may rightly take for the time: `now_ms`, and where nobody can know who is
        right the other voters' clocks as well.
        """
        now_ms, view = self.now_ms(), self._view()
        if view.agreed is not None:
            return (now_ms,)
        return (now_ms, *(now_ms + ahead for ahead in view.voters))

    @property
    def certain(self) -> bool:
        """Whether a time can be judged: a majority agrees, or nobody is left to be heard."""
        view = self._view()
        others = [voter for voter in self._voters() if voter != self._here()]
        return view.agreed is not None or all(voter in view.others for voter in others)

    @property
    def trusted(self) -> bool:
        """Whether this node's clock may be copied into a guest: no voter is known to contradict it
        without being outvoted, and enough voters were heard to tell.
        """
        own_ms = self.own_ms()
        return self.certain and all(abs(ms - own_ms) <= TOLERANCE_MS for ms in self.times_ms())

    def age_ms(self, known_ms: int) -> int:
        """How old the replicated state is by now, at least.

        Where voters' clocks differ and nobody can know who is right, it is said to be younger by as
        much: a request that is dated by one clock and repeated under the other finds its result.

        :param known_ms: what the state itself says: its age at its newest command.
        """
        now = self.steady()
        age, at = self._age or (known_ms, now)
        age = max(age + (now - at) * 1000, known_ms)
        self._age = age, now
        times = self.times_ms()
        return max(known_ms, int(age) - min(max(times) - min(times), SPREAD_MAX_MS))

    def ages(self, state: ClusterState, level: int) -> tuple[int | UnsetType, int | UnsetType]:
        """`age_ms` and `seen_age_ms` of a command of that level, decided on this state."""
        if level < CLOCKS_LEVEL:
            return UNSET, UNSET
        return self.age_ms(state.age_ms), state.age_ms

    def _view(self) -> _View:
        now = self.steady()
        was_set = abs(self.own_ms() - now * 1000 - self._last.base_ms) > SET_MS
        if was_set or now >= self._last.until:
            self._last = self._look(now)
        return self._last

    def _look(self, now: float) -> _View:
        own_ms, here, voters = self.own_ms(), self._here(), self._voters()
        others = {
            member: round(offset + now * 1000 - own_ms)
            for member, (offset, at) in self._heard.items()
            if member != here and now - at <= KNOWN_SECONDS
        }
        measure = tuple(ahead for member, ahead in others.items() if member in voters)
        own = (0,) if here in voters or not voters else ()
        agreed = agreed_ms((*own, *measure), max(1, len(voters)))
        return _View(now + LOOK_SECONDS, own_ms - now * 1000, others, measure, agreed)


def agreed_ms(clocks: Iterable[int], voters: int) -> int | None:
    """The middle of the clocks on which a majority agrees; None where there is no such majority.

    :param clocks: those that are known. :param voters: how many there are.
    """
    known = sorted(clocks)
    groups = [
        [clock for clock in known[first:] if clock - start <= TOLERANCE_MS]
        for first, start in enumerate(known)
    ]
    largest = max(groups, key=len, default=[])
    return largest[len(largest) // 2] if len(largest) > voters // 2 else None
