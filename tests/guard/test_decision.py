"""The guard's decisions, without processes or a watchdog."""

from __future__ import annotations

import pytest

from blixard.guard.decision import UNIDENTIFIED, ProcessState, decide, guests_to_find
from blixard.guard.messages import Instructions

RUNNING, STOPPED = ProcessState.RUNNING, ProcessState.STOPPED
BEFORE, DEADLINE = 99.9, 100.0
INSTRUCTIONS = Instructions(
    deadline=DEADLINE,
    guarded=frozenset({"local", "shared"}),
    lost=frozenset({"lost"}),
    shared=frozenset({"shared"}),
)
ALL = dict.fromkeys(("local", "shared", "lost", "unguarded"), RUNNING)


def test_only_lost_guests_are_fenced_while_the_lease_holds() -> None:
    decision = decide(INSTRUCTIONS, ALL, frozenset(), BEFORE)
    assert (decision.freeze, decision.kill, decision.feed) == ({"lost"}, {"lost"}, True)


def test_deadline_freezes_guarded_guests_and_kills_those_with_shared_disks() -> None:
    decision = decide(INSTRUCTIONS, ALL, frozenset(), DEADLINE)
    assert (decision.freeze, decision.kill) == ({"local", "shared", "lost"}, {"shared", "lost"})


def test_new_lease_thaws_all_but_the_lost_guests() -> None:
    frozen = decide(INSTRUCTIONS, ALL, frozenset(), DEADLINE).frozen
    renewed = INSTRUCTIONS._replace(deadline=2 * DEADLINE)
    assert decide(renewed, {}, frozen, DEADLINE).thaw == {"local", "shared"}


@pytest.mark.parametrize(
    ("processes", "feeds"),
    [
        ({"unguarded": RUNNING}, True),
        ({"local": STOPPED, "lost": STOPPED}, True),
        ({"local": RUNNING}, False),
        ({"shared": STOPPED}, False),
        ({UNIDENTIFIED: STOPPED}, False),
    ],
)
def test_watchdog_is_fed_after_the_deadline_only_if_no_guest_can_write(
    processes: dict[str, ProcessState], feeds: bool
) -> None:
    assert decide(INSTRUCTIONS, processes, frozenset(), DEADLINE).feed is feeds


def test_unidentified_process_stands_only_for_guests_with_shared_disks() -> None:
    assert guests_to_find(INSTRUCTIONS, BEFORE) == {"lost"}
    assert guests_to_find(INSTRUCTIONS, DEADLINE) == {"local", "shared", "lost", UNIDENTIFIED}
    processes = {UNIDENTIFIED: STOPPED, "local": STOPPED, "lost": STOPPED}
    assert decide(INSTRUCTIONS, processes, frozenset(), DEADLINE).kill == {"shared", "lost"}
