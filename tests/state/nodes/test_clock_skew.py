"""From CLOCKS_LEVEL on, one node's wrong clock does not affect other nodes or later commands."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, Outcome
from blixard.model.syntax import request_id as ids
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import CLOCKS_LEVEL
from blixard.state.results import FUTURE_SLACK_MS, earliest_accepted_ms

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000
RETENTION_MS = HOUR + FUTURE_SLACK_MS
NOW = 10_000 * DAY


class Log:
    """A replicated state to which a test applies commands one by one."""

    def __init__(self, level: int = c.FEATURE_LEVEL) -> None:
        self.level = level
        self.state = ClusterState()
        self.request_count = 0
        self.apply_ok(c.Initialise(cluster_id="c", result_window_ms=HOUR), NOW)

    def command(
        self, body: c.Body, at_ms: int, *, age_ms: int = 0, request_id: str = ""
    ) -> c.Command:
        """Return a command as proposed at clock time `at_ms`, when the state is `age_ms` old."""
        new = self.level >= CLOCKS_LEVEL
        return c.Command(
            level=self.level,
            at_ms=at_ms,
            proposer="n1",
            body=body,
            request_id=request_id,
            digest="d" if request_id else "",
            **({"age_ms": age_ms, "seen_age_ms": self.state.age_ms} if new else {}),
        )

    def submit(self, command: c.Command) -> Outcome:
        self.state, outcome = apply(self.state, command)
        return outcome

    def apply_ok(self, body: c.Body, at_ms: int, *, age_ms: int = 0) -> None:
        assert self.submit(self.command(body, at_ms, age_ms=age_ms)).code is None

    def request(self, at_ms: int, *, issued_ms: int | None = None, age_ms: int = 0) -> c.Command:
        """Return a request that fails with NOT_FOUND if it passes the request ID check."""
        self.request_count += 1
        new_id = ids.new(
            at_ms if issued_ms is None else issued_ms, self.request_count.to_bytes(10, "big")
        )
        drop = c.DropImage(name="none", version="1")
        return self.command(drop, at_ms, age_ms=age_ms, request_id=new_id)


def test_clock_that_is_ahead_for_hours_has_no_lasting_effect() -> None:
    log = Log()
    first = log.request(NOW)
    assert log.submit(first).code is Code.NOT_FOUND
    for minutes in range(0, 6 * 60, 10):  # the node with the wrong clock leads for six hours
        wrong = log.request(NOW + DAY + minutes * MINUTE, age_ms=minutes * MINUTE)
        assert log.submit(wrong).code is Code.NOT_FOUND
    now = NOW + 6 * HOUR
    assert earliest_accepted_ms(log.state, now) <= now
    assert log.submit(log.request(now, age_ms=6 * HOUR)).code is Code.NOT_FOUND
    assert log.state.clock_ms == now, "the state's clock is right again"


def test_newest_image_is_the_last_recorded_regardless_of_clocks() -> None:
    log = Log()
    for version, at_ms in (("c", NOW), ("b", NOW + DAY), ("a", NOW + MINUTE)):
        image = ImageRecord(
            name="debian",
            version=version,
            sha256=version * 32,
            format=ImageFormat.RAW,
            size_bytes=1,
            virtual_size_bytes=1,
            holders=("n1",),
        )
        log.apply_ok(c.PutImage(image=image), at_ms)
        newest = log.state.newest_image("debian")
        assert newest is not None
        assert newest.version == version


def test_new_cluster_accepts_commands_from_disagreeing_clocks() -> None:
    log = Log()
    for at_ms in (NOW, NOW + DAY, NOW):
        assert log.submit(log.request(at_ms, issued_ms=NOW)).code is Code.NOT_FOUND


def test_small_clock_skew_does_not_turn_the_state_clock_back() -> None:
    log = Log()
    assert log.submit(log.request(NOW + FUTURE_SLACK_MS)).code is Code.NOT_FOUND
    assert log.submit(log.request(NOW)).code is Code.NOT_FOUND
    assert log.state.clock_ms == NOW + FUTURE_SLACK_MS


def test_results_expire_by_elapsed_time_not_by_wall_clock() -> None:
    log = Log()
    first = log.request(NOW)
    log.submit(first)
    log.submit(log.request(NOW + DAY, age_ms=RETENTION_MS))
    assert first.request_id in log.state.results
    log.submit(log.request(NOW - DAY, age_ms=RETENTION_MS + 1))
    assert first.request_id not in log.state.results
    assert codec.decode(codec.encode(log.state)).forgotten_age_ms == log.state.forgotten_age_ms


def test_request_that_is_in_the_log_twice_is_applied_once() -> None:
    log = Log()
    log.submit(log.request(NOW))
    log.submit(log.request(NOW, age_ms=5))
    twice = log.request(NOW, age_ms=6)
    assert log.submit(twice).code is Code.NOT_FOUND
    log.submit(log.request(NOW, age_ms=2 * RETENTION_MS))
    assert twice.request_id not in log.state.results
    assert log.submit(twice).field == "request_id", "the result has been evicted"


def test_concurrent_requests_are_all_accepted_after_an_idle_period() -> None:
    log = Log()
    log.submit(log.request(NOW, age_ms=1))
    together = [log.request(NOW + DAY, age_ms=DAY + number) for number in range(3)]
    assert [log.submit(item).code for item in together] == [Code.NOT_FOUND] * 3


@pytest.mark.parametrize("in_flight", [True, False])
def test_log_whose_clock_is_hours_ahead_recovers_with_the_new_level(in_flight: bool) -> None:
    log = Log(CLOCKS_LEVEL - 1)
    lost = log.request(NOW)
    assert log.submit(lost).code is Code.NOT_FOUND
    for hours in range(4):  # a leader whose clock is a day ahead
        log.submit(log.request(NOW + DAY + hours * HOUR))
    now = NOW + 4 * HOUR
    assert log.submit(log.request(now)).field == "request_id", "older levels keep this defect"
    old = log.request(now)
    log.state = replace(log.state, level=CLOCKS_LEVEL)
    log.level = CLOCKS_LEVEL
    if in_flight:  # proposed before the level was activated
        log.submit(old)
    assert log.submit(log.request(now + 1, age_ms=1)).code is Code.NOT_FOUND
    assert log.state.clock_ms == now + 1
    # A request whose result was evicted too early is still not applied again.
    assert log.submit(replace(lost, level=log.level, at_ms=now + 2)).field == "request_id"
