"""Decides which paths to one peer are probed, and which paths carry data.

A direct path leads to a UDP address of the peer, and a relayed path leads through a relay server.
Both kinds are treated alike: a path works if the peer answers probes on it. The probes also perform
NAT hole punching. Both peers probe each other's addresses at an interval that is shorter than the
lifetime of a NAT mapping, so the peers need no further coordination.

All times are seconds on the same clock.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from blixard.model.transport import PathKind

BUSY_PROBE_SECONDS = 0.2
"""The probe interval of the path that carries data, if a second path works as a fallback."""
RETRY_PROBE_SECONDS = 0.4
"""The probe interval after an unanswered probe.

The interval also applies to a direct path that works again but is not trusted yet (see `_is_held`).
"""
KEEPALIVE_SECONDS = 5.0
"""The longest probe interval. It keeps NAT mappings alive, which last for 30 s or more."""
FAST_RETRIES = 10
"""After this many unanswered probes, a path is probed only every `KEEPALIVE_SECONDS`."""

SUSPECT_SECONDS = 0.25
"""If the answer to a probe is this many seconds late, data is also sent on a second path.

A broken path interrupts traffic for about this time plus `BUSY_PROBE_SECONDS`. That sum must stay
well below Raft's election timeout of 1 s.
"""
FAILED_SECONDS = 1.5
FAILED_PROBES = 4
"""A path fails after `FAILED_SECONDS` and this many probes without an answer.

If only the time counted, a stall of this process would be mistaken for a failed path.
"""
HOLD_SECONDS_MAX = 60.0
"""The upper limit of the hold time.

After a failure, a direct path must work for the hold time before it is preferred to a relay again.
"""

LEARNED_SECONDS = 600.0
"""How long a route that was learned from the peer is kept.

The time counts from the peer's last announcement of the route or last answer on the route.
"""
LEARNED_MAX = 16


class Route(NamedTuple):
    """A way to a peer. `address` is ``IP:PORT`` for a direct path, and the URL for a relay."""

    kind: PathKind
    address: str


@dataclass(frozen=True, kw_only=True)
class Path:
    """The probe results of one route. `working_since` is None unless the path works."""

    expires_at: float
    probed_at: float = -math.inf
    unanswered: int = 0
    unanswered_since: float = math.inf
    working_since: float | None = None
    round_trip: float = 0.0


@dataclass(frozen=True, kw_only=True)
class Selection:
    """The paths to one peer.

    `selected` carries the data. A failed path stays selected until another path works.
    `direct_failures` counts the recent failures of a selected direct path.
    """

    paths: Mapping[Route, Path] = field(default_factory=dict)
    selected: Route | None = None
    selected_at: float = 0.0
    direct_failures: int = 0

    @property
    def working(self) -> Route | None:
        """The selected route if it works, or else None."""
        path = None if self.selected is None else self.paths.get(self.selected)
        return self.selected if path is not None and path.working_since is not None else None


def with_configured(state: Selection, routes: Collection[Route], now: float) -> Selection:
    """Return the state in which `routes` never expire, and all other routes count as learned."""
    paths = {
        route: replace(path, expires_at=min(path.expires_at, now + LEARNED_SECONDS))
        for route, path in state.paths.items()
    }
    for route in routes:
        paths[route] = replace(paths.get(route, Path(expires_at=0)), expires_at=math.inf)
    return replace(state, paths=paths)


def with_learned(state: Selection, routes: Iterable[Route], now: float) -> Selection:
    """Add routes that the peer has announced or used.

    Beyond `LEARNED_MAX` routes, the oldest routes that do not work are dropped first.
    """
    paths = dict(state.paths)
    for route in routes:
        path = paths.get(route, Path(expires_at=0))
        paths[route] = replace(path, expires_at=max(path.expires_at, now + LEARNED_SECONDS))
    learned = sorted(
        (route for route, path in paths.items() if path.expires_at < math.inf),
        key=lambda route: (paths[route].working_since is not None, paths[route].expires_at),
    )
    for route in learned[:-LEARNED_MAX]:
        del paths[route]
    return replace(state, paths=paths)


def with_probe_due(state: Selection, route: Route) -> Selection:
    """Make a failed route due for a probe, because there is a sign that the route works again."""
    path = state.paths.get(route)
    if path is None or path.working_since is not None or path.unanswered == 1:
        # If exactly one probe is unanswered, that probe has just been sent. Probing again at once
        # would let two peers trigger each other's probes endlessly.
        return state
    return _with_path(state, route, Path(expires_at=path.expires_at))


def after_answer(state: Selection, route: Route, *, sent_at: float, now: float) -> Selection:
    """Return the state after the peer has answered a probe that was sent on `route`."""
    if (path := state.paths.get(route)) is None:
        return state
    sample, is_new = now - sent_at, path.working_since is None
    answered = Path(
        expires_at=max(path.expires_at, now + LEARNED_SECONDS),
        probed_at=path.probed_at,
        working_since=now if is_new else path.working_since,
        round_trip=sample if is_new else 0.75 * path.round_trip + 0.25 * sample,
    )
    return _select(_with_path(state, route, answered), now)


def after_loss(state: Selection, route: Route, now: float) -> Selection:
    """Return the state after a route has failed."""
    if (path := state.paths.get(route)) is None:
        return state
    if route == state.working and route.kind is PathKind.DIRECT:
        was_stable = now - state.selected_at >= HOLD_SECONDS_MAX
        state = replace(state, direct_failures=1 if was_stable else state.direct_failures + 1)
    return _select(_with_path(state, route, replace(path, working_since=None)), now)


def advance(state: Selection, now: float, *, is_busy: bool) -> tuple[Selection, tuple[Route, ...]]:
    """Apply the timeouts. Return the new state and the routes to probe now.

    :param is_busy: whether data was sent to the peer recently.
    """
    for route, path in state.paths.items():
        if path.working_since is not None and _has_failed(path, now):
            state = after_loss(state, route, now)
    paths = {route: path for route, path in state.paths.items() if now < path.expires_at}
    state = _select(replace(state, paths=paths), now)
    due = tuple(
        route
        for route, path in paths.items()
        if now - path.probed_at >= _probe_interval(state, route, now, is_busy=is_busy)
    )
    probed = {
        route: replace(
            paths[route],
            probed_at=now,
            unanswered=paths[route].unanswered + 1,
            unanswered_since=min(paths[route].unanswered_since, now),
        )
        for route in due
    }
    return replace(state, paths=paths | probed), due


def data_routes(state: Selection, now: float) -> tuple[Route, ...]:
    """Return the routes on which to send each datagram. QUIC discards the duplicates."""
    if state.selected is None:
        return ()
    if state.working is None or not _is_suspect(state.paths[state.working], now):
        return (state.selected,)
    # Prefer a relay as the second path, because direct paths tend to fail together.
    others = sorted(
        (route for route in _working_routes(state) if route != state.selected),
        key=lambda route: (_is_suspect(state.paths[route], now), route.kind is PathKind.DIRECT),
    )
    return (state.selected, *others[:1])


def is_settled(state: Selection) -> bool:
    """Return whether no path awaits an answer or a quick retry.

    If so, `advance` can be called less often.
    """
    return all(
        path.unanswered >= FAST_RETRIES if path.working_since is None else not path.unanswered
        for path in state.paths.values()
    )


def _select(state: Selection, now: float) -> Selection:
    """Select a stable direct path, or else a relay, or else any direct path."""

    def rank(route: Route) -> tuple[int, float]:
        tier = 1 if route.kind is PathKind.RELAY else 2 if _is_held(state, route, now) else 0
        round_trip = state.paths[route].round_trip
        # Only a much faster path replaces the selected path, so that jitter causes no switch.
        return tier, round_trip / 2 - 0.005 if route == state.selected else round_trip

    best = min(_working_routes(state), key=rank, default=state.selected)
    return state if best == state.selected else replace(state, selected=best, selected_at=now)


def _is_held(state: Selection, route: Route, now: float) -> bool:
    """Return whether a working direct path still ranks below the relays.

    After direct paths have failed, a direct path is preferred again only once it has kept working
    for some time. That time doubles with each failure.
    """
    since = state.paths[route].working_since
    if route.kind is PathKind.RELAY or since is None or not state.direct_failures:
        return False
    return now - since < min(2.0 ** min(state.direct_failures, 16), HOLD_SECONDS_MAX)


def _probe_interval(state: Selection, route: Route, now: float, *, is_busy: bool) -> float:
    path = state.paths[route]
    if path.working_since is None:
        return RETRY_PROBE_SECONDS if path.unanswered < FAST_RETRIES else KEEPALIVE_SECONDS
    if is_busy and route == state.selected and len(_working_routes(state)) > 1:
        return BUSY_PROBE_SECONDS
    selected = None if state.working is None else state.paths[state.working]
    may_take_over = selected is not None and _is_suspect(selected, now)
    if path.unanswered or may_take_over or _is_held(state, route, now):
        return RETRY_PROBE_SECONDS
    return KEEPALIVE_SECONDS


def _is_suspect(path: Path, now: float) -> bool:
    return now - path.unanswered_since >= SUSPECT_SECONDS + 2 * path.round_trip


def _has_failed(path: Path, now: float) -> bool:
    overdue = now - path.unanswered_since >= FAILED_SECONDS + 2 * path.round_trip
    return overdue and path.unanswered >= FAILED_PROBES


def _working_routes(state: Selection) -> list[Route]:
    return [route for route, path in state.paths.items() if path.working_since is not None]


def _with_path(state: Selection, route: Route, path: Path) -> Selection:
    return replace(state, paths={**state.paths, route: path})
