"""An immutable circuit breaker for one transport to one node. Times are seconds on one clock.

A failure opens a closed circuit. After a backoff, a probe starts and the circuit is half open. The
circuit closes if the probe succeeds, and opens again if the probe fails.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from blixard.model.transport import CircuitState

BACKOFF_SECONDS_MIN = 0.5
BACKOFF_SECONDS_MAX = 30.0


@dataclass(frozen=True, kw_only=True)
class Circuit:
    """The state of a circuit breaker.

    `since` is the time of the last state change. `last_reply_at` is the time of the last reply, or
    None if there was no reply since the last timeout or failure.

    `failures` counts how often the circuit has opened. The count restarts only after the circuit
    has stayed closed for `BACKOFF_SECONDS_MAX`. The backoff doubles with this count, so it also
    grows if probes succeed but calls fail.
    """

    state: CircuitState = CircuitState.CLOSED
    since: float = 0.0
    failures: int = 0
    last_reply_at: float | None = None

    @property
    def retry_at(self) -> float:
        """When an open circuit may be probed."""
        # Cap the exponent, which would overflow the float if a node stays down for long.
        pause = BACKOFF_SECONDS_MIN * 2.0 ** min(self.failures - 1, 16)
        return self.since + min(pause, BACKOFF_SECONDS_MAX)


def after_success(circuit: Circuit, *, started_at: float, now: float) -> Circuit:
    """Return the circuit after a call got a reply, which may be an error.

    A call that began before the last state change is ignored.
    """
    return circuit if started_at < circuit.since else _close(circuit, now)


def after_failure(circuit: Circuit, *, started_at: float, now: float) -> Circuit:
    """Return the circuit after the transport failed to deliver a call or its reply.

    One failure opens the circuit, because another transport is available and the first backoff is
    short. A failure is ignored if the circuit is already open or half open, or if the call began
    before the last state change.
    """
    if started_at < circuit.since or circuit.state is not CircuitState.CLOSED:
        return circuit
    return _open(circuit, now)


def after_timeout(circuit: Circuit) -> Circuit:
    """Return the circuit after a call timed out.

    A timeout does not open the circuit, because the cause may be a slow handler.
    """
    return replace(circuit, last_reply_at=None)


def is_probe_due(circuit: Circuit, now: float) -> bool:
    """Return whether a probe is due."""
    return circuit.state is CircuitState.OPEN and now >= circuit.retry_at


def start_probe(circuit: Circuit, now: float) -> Circuit:
    """Return the half-open circuit. Calls use another transport until the probe ends."""
    return replace(circuit, state=CircuitState.HALF_OPEN, since=now, last_reply_at=None)


def after_probe(circuit: Circuit, *, succeeded: bool, now: float) -> Circuit:
    """Return the circuit after a probe has ended."""
    if succeeded:
        return _close(circuit, now)
    return circuit if circuit.state is CircuitState.OPEN else _open(circuit, now)


def _close(circuit: Circuit, now: float) -> Circuit:
    since = circuit.since if circuit.state is CircuitState.CLOSED else now
    return replace(circuit, state=CircuitState.CLOSED, since=since, last_reply_at=now)


def _open(circuit: Circuit, now: float) -> Circuit:
    was_stable = circuit.state is CircuitState.CLOSED and now - circuit.since >= BACKOFF_SECONDS_MAX
    failures = 1 if was_stable else circuit.failures + 1
    return Circuit(state=CircuitState.OPEN, since=now, failures=failures)
