"""Path selection, driven by a simulated clock and network."""

from __future__ import annotations

from blixard.consensus.raft.options import Options
from blixard.model.transport import PathKind
from blixard.transport.paths import selection
from blixard.transport.paths.selection import Route, Selection

DIRECT = Route(PathKind.DIRECT, "192.0.2.1:7002")
RELAY = Route(PathKind.RELAY, "https://a.example")
OTHER_RELAY = Route(PathKind.RELAY, "https://b.example")
TICK = 0.1


class Simulation:
    """A busy peer. The routes in `up` answer each probe after their round-trip time."""

    def __init__(self, up: dict[Route, float], *down: Route) -> None:
        self.up = up
        self.now = 0.0
        self.state = selection.with_configured(Selection(), (*up, *down), self.now)
        self.probes: list[Route] = []
        self.switches = 0
        self.longest_outage = self._outage = 0.0
        self.run(1)
        self.switches, self.longest_outage = 0, 0.0

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / TICK)):
            self.now += TICK
            before = self.state.selected
            self.state, due = selection.advance(self.state, self.now, is_busy=True)
            self.probes += due
            for route in filter(self.up.__contains__, due):
                sent_at = self.now - self.up[route]
                self.state = selection.after_answer(
                    self.state, route, sent_at=sent_at, now=self.now
                )
            self.switches += self.state.selected != before
            delivers = any(r in self.up for r in selection.data_routes(self.state, self.now))
            self._outage = 0.0 if delivers else self._outage + TICK
            self.longest_outage = max(self.longest_outage, self._outage)


def test_direct_path_is_preferred_to_a_faster_relay() -> None:
    simulation = Simulation({RELAY: 0.001, DIRECT: 0.05})
    assert selection.data_routes(simulation.state, simulation.now) == (DIRECT,)


def test_relay_takes_over_well_before_an_election() -> None:
    simulation = Simulation({RELAY: 0.03, DIRECT: 0.02})
    del simulation.up[DIRECT]
    simulation.run(2)
    assert selection.data_routes(simulation.state, simulation.now) == (RELAY,)
    options = Options()
    assert simulation.longest_outage <= 0.6 * options.election_ticks * options.tick_seconds


def test_second_relay_takes_over_from_a_frozen_relay() -> None:
    simulation = Simulation({RELAY: 0.01, OTHER_RELAY: 0.05}, DIRECT)
    del simulation.up[RELAY]
    simulation.run(2)
    assert simulation.state.working == OTHER_RELAY
    assert simulation.longest_outage <= 0.6


def test_direct_path_outlives_the_relay() -> None:
    simulation = Simulation({RELAY: 0.03, DIRECT: 0.02})
    del simulation.up[RELAY]
    simulation.run(2 * selection.LEARNED_SECONDS)
    assert (simulation.state.working, simulation.switches) == (DIRECT, 0)


def test_flapping_direct_path_is_abandoned_until_it_is_stable() -> None:
    simulation = Simulation({RELAY: 0.03, DIRECT: 0.02})
    for _ in range(30):
        del simulation.up[DIRECT]
        simulation.run(3)
        simulation.up[DIRECT] = 0.02
        simulation.run(6)
    assert simulation.state.working == RELAY
    assert simulation.switches <= 5
    assert simulation.longest_outage <= 0.6
    simulation.run(selection.HOLD_SECONDS_MAX)
    assert simulation.state.working == DIRECT


def test_unstable_direct_path_is_used_at_once_if_no_relay_works() -> None:
    simulation = Simulation({DIRECT: 0.02}, RELAY)
    for _ in range(5):
        del simulation.up[DIRECT]
        simulation.run(10)
        assert simulation.state.working is None
        simulation.up[DIRECT] = 0.02
        simulation.state = selection.with_probe_due(simulation.state, DIRECT)
        simulation.run(TICK)
        assert simulation.state.working == DIRECT


def test_stall_of_this_process_does_not_fail_a_path() -> None:
    simulation = Simulation({RELAY: 0.03, DIRECT: 0.02})
    state, _ = selection.advance(simulation.state, simulation.now + 1, is_busy=True)
    state, _ = selection.advance(state, simulation.now + 30, is_busy=True)
    assert state.working == DIRECT


def test_unanswered_route_is_probed_rarely_but_often_enough_for_a_nat() -> None:
    simulation = Simulation({RELAY: 0.03}, DIRECT)
    simulation.run(10)
    simulation.probes.clear()
    simulation.run(60)
    assert 11 <= simulation.probes.count(DIRECT) <= 12


def test_learned_routes_are_limited_and_expire() -> None:
    state = selection.with_learned(selection.with_configured(Selection(), [RELAY], 0), [DIRECT], 0)
    state = selection.after_answer(state, DIRECT, sent_at=0, now=0.1)
    flood = [Route(PathKind.DIRECT, f"192.0.2.9:{port}") for port in range(1, 100)]
    state = selection.with_learned(state, flood, 1)
    assert len(state.paths) == 1 + selection.LEARNED_MAX
    assert state.working == DIRECT
    state, _ = selection.advance(state, 2 + selection.LEARNED_SECONDS, is_busy=False)
    assert (list(state.paths), state.working) == ([RELAY], None)
