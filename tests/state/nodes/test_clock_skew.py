"""From CLOCKS_LEVEL on one member's wrong clock costs the others nothing, and leaves no trace."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import request_id as ids
from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.record import ImageRecord, Outcome
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.results import FUTURE_SLACK_MS, earliest_accepted_ms

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000
KEPT_MS = HOUR + FUTURE_SLACK_MS
NOW = 10_000 * DAY


class Log:
    """What a cluster's state comes to, command by command."""

    def __init__(self, level: int = c.FEATURE_LEVEL) -> None:
        self.level = level
        self.state = ClusterState()
        self.drawn = 0
        self.say(c.Initialise(cluster_id="c", result_window_ms=HOUR), NOW)

    def command(
        self, body: c.Body, at_ms: int, *, age_ms: int = 0, request_id: str = ""
    ) -> c.Command:
        """As a node proposes it whose clock shows `at_ms`, when the state is `age_ms` old."""
        new = self.level >= c.CLOCKS_LEVEL
        return c.Command(
            level=self.level,
            at_ms=at_ms,
            proposer="n1",
            body=body,
            request_id=request_id,
            digest="d" if request_id else "",
            **({"age_ms": age_ms, "seen_age_ms": self.state.age_ms} if new else {}),
        )

    def take(self, command: c.Command) -> Outcome:
        self.state, outcome = apply(self.state, command)
        return outcome

    def say(self, body: c.Body, at_ms: int, *, age_ms: int = 0) -> None:
        assert self.take(self.command(body, at_ms, age_ms=age_ms)).code is None

    def ask(self, at_ms: int, *, issued_ms: int | None = None, age_ms: int = 0) -> c.Command:
        """A request that is refused, so that its outcome tells whether it was looked at."""
        self.drawn += 1
        drawn = ids.new(at_ms if issued_ms is None else issued_ms, self.drawn.to_bytes(10, "big"))
        drop = c.DropImage(name="none", version="1")
        return self.command(drop, at_ms, age_ms=age_ms, request_id=drawn)


def test_a_clock_that_is_ahead_for_hours_takes_nothing_with_it() -> None:
    log = Log()
    first = log.ask(NOW)
    assert log.take(first).code is Code.NOT_FOUND
    for minutes in range(0, 6 * 60, 10):  # it leads for as long, and all that is on its word
        wrong = log.ask(NOW + DAY + minutes * MINUTE, age_ms=minutes * MINUTE)
        assert log.take(wrong).code is Code.NOT_FOUND
    now = NOW + 6 * HOUR
    assert earliest_accepted_ms(log.state, now) <= now
    assert log.take(log.ask(now, age_ms=6 * HOUR)).code is Code.NOT_FOUND
    assert log.state.clock_ms == now, "the state's clock is right again"


def test_the_newest_image_is_the_one_recorded_last_whatever_clocks_said() -> None:
    log = Log()
    for version, at_ms in (("10", NOW), ("9", NOW + DAY), ("8", NOW + MINUTE)):
        image = ImageRecord(
            name="debian",
            version=version,
            sha256=version * 32,
            format=ImageFormat.RAW,
            size_bytes=1,
            virtual_size_bytes=1,
            holders=("n1",),
        )
        log.say(c.PutImage(image=image), at_ms)
        newest = log.state.newest_image("debian")
        assert newest is not None
        assert newest.version == version


def test_in_a_young_cluster_both_of_two_clocks_are_taken() -> None:
    log = Log()
    for at_ms in (NOW, NOW + DAY, NOW):
        assert log.take(log.ask(at_ms, issued_ms=NOW)).code is Code.NOT_FOUND


def test_clocks_that_differ_a_little_do_not_take_the_state_back() -> None:
    log = Log()
    assert log.take(log.ask(NOW + FUTURE_SLACK_MS)).code is Code.NOT_FOUND
    assert log.take(log.ask(NOW)).code is Code.NOT_FOUND
    assert log.state.clock_ms == NOW + FUTURE_SLACK_MS


def test_a_result_is_kept_for_the_window_as_time_passes_and_not_as_clocks_say() -> None:
    log = Log()
    first = log.ask(NOW)
    log.take(first)
    log.take(log.ask(NOW + DAY, age_ms=KEPT_MS))
    assert first.request_id in log.state.results
    log.take(log.ask(NOW - DAY, age_ms=KEPT_MS + 1))
    assert first.request_id not in log.state.results
    assert codec.decode(codec.encode(log.state)).forgotten_age_ms == log.state.forgotten_age_ms


def test_a_request_that_the_log_holds_twice_is_carried_out_once() -> None:
    log = Log()
    log.take(log.ask(NOW))
    log.take(log.ask(NOW, age_ms=5))
    twice = log.ask(NOW, age_ms=6)
    assert log.take(twice).code is Code.NOT_FOUND
    log.take(log.ask(NOW, age_ms=2 * KEPT_MS))
    assert twice.request_id not in log.state.results
    assert log.take(twice).field == "request_id", "its result is forgotten"


def test_after_a_quiet_time_requests_that_come_together_are_all_taken() -> None:
    log = Log()
    log.take(log.ask(NOW, age_ms=1))
    together = [log.ask(NOW + DAY, age_ms=DAY + number) for number in range(3)]
    assert [log.take(one).code for one in together] == [Code.NOT_FOUND] * 3


@pytest.mark.parametrize("in_flight", [True, False])
def test_a_log_whose_clock_is_hours_ahead_recovers_with_the_new_level(in_flight: bool) -> None:
    log = Log(c.CLOCKS_LEVEL - 1)
    lost = log.ask(NOW)
    assert log.take(lost).code is Code.NOT_FOUND
    for hours in range(4):  # a leader whose clock is a day ahead
        log.take(log.ask(NOW + DAY + hours * HOUR))
    now = NOW + 4 * HOUR
    assert log.take(log.ask(now)).field == "request_id", "the fault that older levels keep"
    old = log.ask(now)
    log.state = replace(log.state, level=c.CLOCKS_LEVEL)
    log.level = c.CLOCKS_LEVEL
    if in_flight:  # proposed before the level was there
        log.take(old)
    assert log.take(log.ask(now + 1, age_ms=1)).code is Code.NOT_FOUND
    assert log.state.clock_ms == now + 1
    # What was forgotten too early is still not carried out again.
    assert log.take(replace(lost, level=log.level, at_ms=now + 2)).field == "request_id"
