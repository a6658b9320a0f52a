"""Formats the clock skew of members, and the remedy for a wrong clock."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from blixard.model.cluster import CLOCKS_DIFFER_MS, Member, MemberClock
from blixard.model.syntax.durations import roughly

SYNC_CLOCK_HINT = "timedatectl set-ntp true, or chronyc makestep"


def format_skew(clock: MemberClock | None) -> str:
    """Format a clock's skew, as in ``+6 h``. Return '' if it is unknown."""
    if clock is None:
        return ""
    return f"{'-' if clock.ahead_ms < 0 else '+'}{roughly(abs(clock.ahead_ms) / 1000)}"


def clock_problems(members: Sequence[Member]) -> Iterator[tuple[str, str]]:
    """Yield a (problem, remedy) pair for each problem with the members' clocks."""
    known = [(member.clock.ahead_ms, member) for member in members if member.clock is not None]
    for ahead_ms, member in known:
        if member.clock is not None and member.clock.wrong:
            skew = roughly(abs(ahead_ms) / 1000)
            direction = "ahead of" if ahead_ms > 0 else "behind"
            yield (
                f"the clock of {member.name} is {skew} {direction} the clocks of most voters",
                f"on {member.name}: {SYNC_CLOCK_HINT}",
            )
    in_sync = [
        (ahead_ms, member.name)
        for ahead_ms, member in known
        if member.clock and not member.clock.wrong
    ]
    if in_sync and max(in_sync)[0] - min(in_sync)[0] > CLOCKS_DIFFER_MS:
        (least, behind), (most, ahead) = min(in_sync), max(in_sync)
        yield (
            (
                f"the clock of {ahead} is {roughly((most - least) / 1000)} ahead of the clock "
                f"of {behind}, and no majority of voters agrees with either"
            ),
            f"compare both with a reliable clock, then run on the wrong node: {SYNC_CLOCK_HINT}",
        )
