"""Chooses the transport for Raft messages to a node from measured round-trip times.

Slow replies delay Raft's commits, so transports are compared by the expected worst case rather than
the average. The expected worst case is the smoothed round-trip time plus four times its deviation,
as in TCP's retransmission timeout (RFC 6298). Packet loss raises the value, because retransmitted
packets arrive late.

``TransportKind.IROH`` is the QUIC transport.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from blixard.model.transport import CircuitState, TransportKind

SAMPLES_MIN = 10
"""Samples required of each transport before the transports are compared."""
SWITCH_RATIO = 0.75
"""The threshold for switching transports.

The other transport counts as better if its expected worst case is at most this fraction of the
value for the transport in use.
"""
SWITCH_AFTER_SECONDS = 30.0
"""How long the other transport must stay better before the switch."""


@dataclass(frozen=True, kw_only=True)
class RoundTrip:
    """Round-trip statistics of one transport to one node, in seconds."""

    smoothed: float = 0.0
    deviation: float = 0.0
    samples: int = 0

    @property
    def expected(self) -> float:
        """The time within which a reply can be expected."""
        return self.smoothed + 4 * self.deviation


def with_sample(stats: RoundTrip, seconds: float) -> RoundTrip:
    """Return the statistics updated with one more sample."""
    if not stats.samples:
        return RoundTrip(smoothed=seconds, deviation=seconds / 2, samples=1)
    difference = abs(seconds - stats.smoothed)
    return RoundTrip(
        smoothed=stats.smoothed + (seconds - stats.smoothed) / 8,
        deviation=stats.deviation + (difference - stats.deviation) / 4,
        samples=stats.samples + 1,
    )


@dataclass(frozen=True, kw_only=True)
class Choice:
    """The transport in use. `better_since` is the time since which the other has been better."""

    transport: TransportKind = TransportKind.GRPC
    better_since: float | None = None


def update_choice(
    choice: Choice,
    *,
    states: Mapping[TransportKind, CircuitState],
    round_trips: Mapping[TransportKind, RoundTrip],
    now: float,
) -> Choice:
    """Return the choice after a new measurement or a circuit breaker change.

    A failed transport is replaced immediately if the other transport works.
    """
    current = choice.transport
    other = TransportKind.IROH if current is TransportKind.GRPC else TransportKind.GRPC
    if states[other] is not CircuitState.CLOSED:
        return replace(choice, better_since=None)
    if states[current] is not CircuitState.CLOSED:
        return Choice(transport=other)
    if not _is_better(round_trips[other], round_trips[current]):
        return replace(choice, better_since=None)
    if choice.better_since is None:
        return replace(choice, better_since=now)
    return Choice(transport=other) if now - choice.better_since >= SWITCH_AFTER_SECONDS else choice


def _is_better(candidate: RoundTrip, current: RoundTrip) -> bool:
    enough = min(candidate.samples, current.samples) >= SAMPLES_MIN
    return enough and candidate.expected <= SWITCH_RATIO * current.expected
