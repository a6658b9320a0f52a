"""Checks this host's time synchronization, and the clock skew between members."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level
from blixard.cli.views.clocks import clock_problems, format_skew


def check_time_sync(facts: Facts) -> Iterator[Finding]:
    """Check that the clock is synchronized. Tokens, certificates and request IDs depend on it."""
    if facts.system.clock_synchronized:
        yield Finding(check="clock", level=Level.OK, message="synchronized")
    else:
        yield Finding(
            check="clock",
            level=Level.WARN,
            message="the system clock is not synchronized",
            remedy="apt-get install systemd-timesyncd",
        )


def check_clock_skew(facts: Facts) -> Iterator[Finding]:
    """Check the clock skew between members. Yield nothing for a single-node cluster."""
    members = facts.daemon.members
    if len(members) < 2:
        return
    problems = list(clock_problems(members))
    for message, remedy in problems:
        yield Finding(check="clocks", level=Level.WARN, message=message, remedy=remedy)
    if not problems:
        skews = (f"{member.name} {format_skew(member.clock) or 'unknown'}" for member in members)
        yield Finding(check="clocks", level=Level.OK, message=", ".join(skews))
