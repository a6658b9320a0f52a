"""Chooses the transport for Raft messages to a node from measured round-trip times.

Raft waits for the slower replies, so transports are compared by the expected worst case rather than
the average. As for TCP's retransmission timeout (RFC 6298), this is the smoothed round-trip time
plus four times its deviation. Packet loss raises the value, because retransmissions are late.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from blixard.model.transport import CircuitState, TransportKind

SAMPLES_MIN = 10
"""Samples required of each transport before the transports are compared."""
BETTER = 0.75
"""To switch, the other transport's expected time must be at most this fraction of the current."""
BETTER_SECONDS = 30.0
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


def measured(before: RoundTrip, seconds: float) -> RoundTrip:
    """Return the statistics updated with one more sample."""
    if not before.samples:
        return RoundTrip(smoothed=seconds, deviation=seconds / 2, samples=1)
    off = abs(seconds - before.smoothed)
    return RoundTrip(
        smoothed=before.smoothed + (seconds - before.smoothed) / 8,
        deviation=before.deviation + (off - before.deviation) / 4,
        samples=before.samples + 1,
    )


@dataclass(frozen=True, kw_only=True)
class Choice:
    """The transport in use. `better_since` is the time since which the other has been better."""

    transport: TransportKind = TransportKind.GRPC
    better_since: float | None = None


def adapted(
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
    if not _better(round_trips[other], round_trips[current]):
        return replace(choice, better_since=None)
    if choice.better_since is None:
        return replace(choice, better_since=now)
    return Choice(transport=other) if now - choice.better_since >= BETTER_SECONDS else choice


def _better(candidate: RoundTrip, than: RoundTrip) -> bool:
    enough = min(candidate.samples, than.samples) >= SAMPLES_MIN
    return enough and candidate.expected <= BETTER * than.expected
