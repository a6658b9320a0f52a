"""Tracks the health of one transport to one node, with a circuit breaker and probes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import HealthCheckRequest
from blixard.model.transport import CircuitState, TransportKind, TransportLink
from blixard.schema.methods import method
from blixard.transport.endpoint import Endpoint
from blixard.transport.strategy.adaptive import RoundTrip, with_sample
from blixard.transport.strategy.circuit import (
    Circuit,
    after_failure,
    after_probe,
    after_success,
    after_timeout,
    is_probe_due,
    start_probe,
)
from blixard.transport.unreachable import Unreachable

_HEALTH_CHECK = method("ClusterService", "HealthCheck")

UNSUPPORTED_SECONDS = 60.0
"""How long to remember that the node does not offer a service over this transport."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, kw_only=True)
class ProbeTimeouts:
    """Timeouts for probing a transport, in seconds."""

    fresh_seconds: float = 5.0
    """For this long after a reply, new calls are sent without a probe."""
    probe_after_seconds: float = 0.25
    """How long a call may go without a reply before the node is probed."""
    wait_seconds: float = 1.0
    """How long a call waits for a probe before it uses another transport."""
    probe_seconds: float = 10.0
    """How long a probe may take."""


class Link:
    """The health of one transport to one node, as observed by calls and probes.

    :param probe_endpoint: returns the endpoint on which probes (health check calls) are sent.
    :param on_change: called when `connected` changes. `connected` means that the node has replied
        and no call has failed since.
    """

    def __init__(
        self,
        node: str,
        kind: TransportKind,
        probe_endpoint: Callable[[], Endpoint],
        *,
        timeouts: ProbeTimeouts,
        on_change: Callable[[bool], None],
    ) -> None:
        self.kind = kind
        self.circuit = Circuit()
        self.round_trip = RoundTrip()
        self.error = ""
        self.node = node
        self._probe_endpoint = probe_endpoint
        self.timeouts = timeouts
        self._on_change = on_change
        self.connected = False
        self._unsupported: dict[str, float] = {}
        self._now = asyncio.get_running_loop().time
        self._probe: asyncio.Task[None] | None = None

    def status(self, node: str) -> TransportLink:
        """Return the link's status for the API."""
        circuit, now = self.circuit, self._now()
        is_open = circuit.state is CircuitState.OPEN
        return TransportLink(
            node=node,
            transport=self.kind,
            state=circuit.state,
            error=self.error,
            retry_in_ms=max(0, round((circuit.retry_at - now) * 1000)) if is_open else 0,
            round_trip_us=round(self.round_trip.smoothed * 1e6),
        )

    def record_reply(self, started_at: float) -> None:
        """Record that a call started at `started_at` got a reply, which may be an error."""
        self._set_circuit(after_success(self.circuit, started_at=started_at, now=self._now()))

    def record_failure(self, started_at: float, error: BlixardError) -> None:
        """Record that the transport failed for a call started at `started_at`."""
        self._set_circuit(
            after_failure(self.circuit, started_at=started_at, now=self._now()), str(error)
        )

    def record_unsupported(self, service: str) -> None:
        """Record that the transport works, but the node does not serve `service` over it."""
        self._unsupported[service] = self._now() + UNSUPPORTED_SECONDS

    def state(self, service: str) -> CircuitState:
        """Return the circuit state that applies to calls of `service`."""
        refused = self._now() < self._unsupported.get(service, 0.0)
        return CircuitState.OPEN if refused else self.circuit.state

    def record_timeout(self) -> None:
        """Record that a call timed out."""
        self._set_circuit(after_timeout(self.circuit))

    def probe_if_due(self) -> None:
        """Start a probe if the circuit is open and its backoff has elapsed."""
        if is_probe_due(self.circuit, self._now()):
            self._set_circuit(start_probe(self.circuit, self._now()))
            self._ensure_probe()

    async def is_usable(self, *, max_age: float, timeout_seconds: float | None = None) -> bool:
        """Return whether a call can be sent. Probes the node unless it replied recently.

        :param max_age: how long a reply counts as recent, in seconds. 0 always probes.
        :param timeout_seconds: seconds until the call's deadline.
        """
        last = self.circuit.last_reply_at
        if last is not None and self._now() - last < max_age:
            return True
        if self.circuit.state is CircuitState.OPEN:
            self._set_circuit(start_probe(self.circuit, self._now()))
        probe, seconds = self._ensure_probe(), self.timeouts.wait_seconds
        deadline_is_near = timeout_seconds is not None and timeout_seconds < seconds
        await asyncio.wait({probe}, timeout=timeout_seconds if deadline_is_near else seconds)
        if not probe.done() and not deadline_is_near and self.circuit.state is CircuitState.CLOSED:
            # The probe may still succeed. Mark the circuit half open, so that other calls use
            # another transport instead of waiting for the probe.
            self._set_circuit(start_probe(self.circuit, self._now()), "the node is not responding")
        return self.circuit.state is CircuitState.CLOSED

    async def probe(self) -> bool:
        """Probe the node now, regardless of any backoff. Return whether the node has replied."""
        await asyncio.wait({self._ensure_probe()})
        return self.connected

    async def close(self) -> None:
        """Cancel the probe."""
        await cancel_and_wait(self._probe)
        self._set_connected(connected=False)

    def _ensure_probe(self) -> asyncio.Task[None]:
        """Return the running probe, starting one if needed. Only one probe runs at a time."""
        if self._probe is None or self._probe.done():
            name = f"probe {self.node} over {self.kind}"
            self._probe = spawn(self._run_probe(), name=name, on_failure=_log_failure)
        return self._probe

    async def _run_probe(self) -> None:
        started_at = self._now()
        try:
            error = await self._health_check_error()
        except Exception as defect:
            self._set_circuit(
                after_probe(self.circuit, succeeded=False, now=self._now()), str(defect)
            )
            raise
        now = self._now()
        if not error:
            self.round_trip = with_sample(self.round_trip, now - started_at)
        self._set_circuit(after_probe(self.circuit, succeeded=not error, now=now), error)

    async def _health_check_error(self) -> str:
        """Send a health check. Return the reason if no reply came, or else ''."""
        try:
            endpoint = self._probe_endpoint()
        except BlixardError as unknown:
            return str(unknown)
        try:
            await endpoint.unary(
                _HEALTH_CHECK, HealthCheckRequest(), timeout=self.timeouts.probe_seconds
            )
        except BlixardError as error:
            if isinstance(error, Unreachable) or error.code is Code.DEADLINE_EXCEEDED:
                return str(error)
        return ""  # even an error from the node shows that the transport works

    def _set_circuit(self, circuit: Circuit, error: str = "") -> None:
        was_working, is_working = (
            state is CircuitState.CLOSED for state in (self.circuit.state, circuit.state)
        )
        self.circuit = circuit
        self.error = "" if is_working else error or self.error
        if was_working and not is_working:
            _log.warning("transport to a node failed", **self._log_fields(), error=self.error)
        elif is_working and not was_working:
            _log.info("transport to a node recovered", **self._log_fields())
        if not is_working or circuit.last_reply_at is not None:
            self._set_connected(connected=is_working)

    def _log_fields(self) -> dict[str, str]:
        return {"to": self.node, "transport": self.kind.value}

    def _set_connected(self, *, connected: bool) -> None:
        if connected is not self.connected:
            self.connected = connected
            self._on_change(connected)


def _log_failure(error: BaseException) -> None:
    _log.error("unexpected error while probing a node", exc_info=error)
