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
from blixard.transport.strategy.adaptive import RoundTrip, measured
from blixard.transport.strategy.circuit import (
    Circuit,
    due,
    failed,
    overdue,
    probed,
    probing,
    succeeded,
)
from blixard.transport.unreachable import Unreachable

_HEALTH = method("ClusterService", "HealthCheck")

REFUSED_SECONDS = 60.0
"""How long a transport is avoided for a service that the node does not serve over it."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, kw_only=True)
class Patience:
    """Timeouts for probing a transport, in seconds."""

    fresh_seconds: float = 5.0
    """How long after a reply calls are sent without probing first."""
    quiet_seconds: float = 0.25
    """How long a call may go without a reply before the node is probed."""
    wait_seconds: float = 1.0
    """How long a call waits for a probe before it uses another transport."""
    probe_seconds: float = 10.0
    """How long a probe may take."""


class Link:
    """The health of one transport to one node, as observed by calls and probes.

    :param own: returns an endpoint for this node's own calls, which the probes use.
    :param connected: called when `connected` changes. `connected` means that the node has replied
        and no call has failed since.
    """

    def __init__(
        self,
        node: str,
        kind: TransportKind,
        own: Callable[[], Endpoint],
        *,
        patience: Patience,
        connected: Callable[[bool], None],
    ) -> None:
        self.kind = kind
        self.circuit = Circuit()
        self.round_trip = RoundTrip()
        self.error = ""
        self.node = node
        self._own = own
        self.patience = patience
        self._on_change = connected
        self.connected = False
        self._refused: dict[str, float] = {}
        self._now = asyncio.get_running_loop().time
        self._probe: asyncio.Task[None] | None = None

    def seen(self, node: str) -> TransportLink:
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

    def answered(self, began: float) -> None:
        """Record that a call started at `began` got a reply, which may be an error."""
        self._become(succeeded(self.circuit, began=began, now=self._now()))

    def broke(self, began: float, error: BlixardError) -> None:
        """Record that the transport failed for a call started at `began`."""
        self._become(failed(self.circuit, began=began, now=self._now()), str(error))

    def refused(self, service: str) -> None:
        """Record that the transport works, but the node does not serve `service` over it."""
        self._refused[service] = self._now() + REFUSED_SECONDS

    def state(self, service: str) -> CircuitState:
        """Return the circuit state that applies to calls of `service`."""
        refused = self._now() < self._refused.get(service, 0.0)
        return CircuitState.OPEN if refused else self.circuit.state

    def overdue(self) -> None:
        """Record that a call timed out."""
        self._become(overdue(self.circuit))

    def look(self) -> None:
        """Start a probe if the circuit is open and its backoff has elapsed."""
        if due(self.circuit, self._now()):
            self._become(probing(self.circuit, self._now()))
            self._probing()

    async def works(self, *, fresh: float, within: float | None = None) -> bool:
        """Return whether a call can be sent. Probes the node unless it replied recently.

        :param fresh: how long a reply counts as recent, in seconds. 0 always probes.
        :param within: seconds until the call's deadline.
        """
        last = self.circuit.answered
        if last is not None and self._now() - last < fresh:
            return True
        if self.circuit.state is CircuitState.OPEN:
            self._become(probing(self.circuit, self._now()))
        probe, seconds = self._probing(), self.patience.wait_seconds
        hurry = within is not None and within < seconds
        await asyncio.wait({probe}, timeout=within if hurry else seconds)
        if not probe.done() and not hurry and self.circuit.state is CircuitState.CLOSED:
            # The probe may still succeed. Until then, other calls do not wait for it.
            self._become(probing(self.circuit, self._now()), "the node is not responding")
        return self.circuit.state is CircuitState.CLOSED

    async def close(self) -> None:
        """Cancel the probe."""
        await cancel_and_wait(self._probe)
        self._say(connected=False)

    def _probing(self) -> asyncio.Task[None]:
        """Return the running probe, starting one if needed. Only one probe runs at a time."""
        if self._probe is None or self._probe.done():
            name = f"probe {self.node} over {self.kind}"
            self._probe = spawn(self._ask(), name=name, on_failure=_defect)
        return self._probe

    async def _ask(self) -> None:
        began = self._now()
        try:
            error = await self._failure()
        except Exception as defect:
            self._become(probed(self.circuit, answered=False, now=self._now()), str(defect))
            raise
        now = self._now()
        if not error:
            self.round_trip = measured(self.round_trip, now - began)
        self._become(probed(self.circuit, answered=not error, now=now), error)

    async def _failure(self) -> str:
        """Send a health check. Return the reason if no reply came, or else ''."""
        try:
            endpoint = self._own()
        except BlixardError as unknown:
            return str(unknown)
        try:
            await endpoint.unary(_HEALTH, HealthCheckRequest(), timeout=self.patience.probe_seconds)
        except BlixardError as error:
            if isinstance(error, Unreachable) or error.code is Code.DEADLINE_EXCEEDED:
                return str(error)
        return ""  # even an error from the node shows that the transport works

    def _become(self, circuit: Circuit, error: str = "") -> None:
        worked, works = (
            state is CircuitState.CLOSED for state in (self.circuit.state, circuit.state)
        )
        self.circuit = circuit
        self.error = "" if works else error or self.error
        if worked and not works:
            _log.warning("transport to a node failed", **self._names(), error=self.error)
        elif works and not worked:
            _log.info("transport to a node recovered", **self._names())
        if not works or circuit.answered is not None:
            self._say(connected=works)

    def _names(self) -> dict[str, str]:
        return {"to": self.node, "transport": self.kind.value}

    def _say(self, *, connected: bool) -> None:
        if connected is not self.connected:
            self.connected = connected
            self._on_change(connected)


def _defect(error: BaseException) -> None:
    _log.error("unexpected error while probing a node", exc_info=error)
