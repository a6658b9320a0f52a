"""Probes the paths to one peer, and sends that peer's datagrams on the selected path.

A path is one way to reach the peer: directly at a UDP address, or through a relay server. A `Route`
is the address of a path.
"""

from __future__ import annotations

import asyncio
import ipaddress
import math
import os
from collections import Counter, deque
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Protocol

import structlog

from blixard.model.transport import PathKind, PeerPath
from blixard.observability.path_metrics import PathMetrics
from blixard.security.peer_id import PeerKey, id_of
from blixard.transport.paths import packets, selection
from blixard.transport.paths.packets import Answer, Control, ControlCodec, Probe
from blixard.transport.paths.selection import Route, Selection
from blixard.transport.paths.udp_port import is_unicast

VIRTUAL_PORT = 1
_TICK_SECONDS = 0.1
_IDLE_TICK_SECONDS = 1.0
_BUSY_SECONDS = 2.0
_SEARCH_SECONDS = 3.0
_RELEARN_SECONDS = 60.0
_NONCE_BYTES = 12
_PENDING_PROBES_MAX = 256
_HELD_DATAGRAMS_MAX = 16

_log = structlog.get_logger(__name__)


class Carriers(Protocol):
    """The interface that a `Peer` needs from `blixard.transport.paths.endpoint.PathEndpoint`."""

    metrics: PathMetrics

    def transmit(self, peer_id: str, route: Route, data: Sequence[bytes]) -> None:
        """Send packets on a route."""
        ...

    def own_addresses(self) -> tuple[str, ...]:
        """Return the addresses at which peers may reach this node directly."""
        ...

    def record_observed(self, observer: str, address: str) -> None:
        """Record this node's source address as `observer` (a peer or a relay) sees that address."""
        ...


def virtual_host(peer_id: str) -> str:
    """Return the virtual IPv6 address by which QUIC knows a peer.

    This address never appears on the network.
    """
    return str(ipaddress.IPv6Address(b"\xfd" + bytes.fromhex(peer_id)[:15]))


class Peer:
    """The direct and relayed paths to one peer.

    Until `configure` is called, the peer is a *stranger*: an unknown sender, such as a joining
    host. This node does not probe a stranger, and only replies to it. The replies take the route on
    which the stranger's last probe arrived.

    :raises ValueError: if `peer_id` is not a valid public key.
    """

    def __init__(self, peer_id: str, key: PeerKey, carriers: Carriers) -> None:
        self.id = peer_id
        self.name = ""
        self.codec = ControlCodec(key, bytes.fromhex(peer_id))
        self.address = (virtual_host(peer_id), VIRTUAL_PORT, 0, 0)
        self.is_stranger = True
        self.observed = ""
        """This node's address as the peer sees it."""
        self._header = packets.data_header(bytes.fromhex(id_of(key)))
        self._carriers = carriers
        self._loop = asyncio.get_running_loop()
        self._state = Selection()
        self._configured: Collection[Route] = ()
        self._last_route: Route | None = None
        self._pending: dict[bytes, tuple[Route, float]] = {}
        self._announced: tuple[str, ...] = ()
        self._announced_at = self._sent_at = -math.inf
        # Datagrams are held here while no path works. They are sent as soon as a path works, so
        # that QUIC need not wait for its retransmission backoff.
        self._held: deque[bytes] = deque(maxlen=_HELD_DATAGRAMS_MAX)
        self._timer: asyncio.TimerHandle | None = None
        self._is_idle = False
        self._bytes: Counter[tuple[PathKind, str]] = Counter()
        self._switches = 0
        self._has_path = asyncio.Event()
        self._searching_since = self._loop.time()

    @property
    def kind(self) -> PathKind:
        """The kind of the path in use."""
        return PathKind.NONE if self._state.working is None else self._state.working.kind

    def configure(self, name: str, routes: Collection[Route]) -> None:
        """Start probing `routes` and the routes that the peer announces."""
        self.name = name
        if self.is_stranger or routes != self._configured:
            now, heard = self._loop.time(), filter(None, [self._last_route])
            self.is_stranger, self._configured, self._last_route = False, routes, None
            self._state = selection.with_configured(self._state, routes, now)
            self._update(selection.with_learned(self._state, heard, now))
            self._tick()

    def close(self) -> None:
        """Stop probing."""
        if self._timer is not None:
            self._timer.cancel()

    async def wait_for_path(self) -> bool:
        """Wait for a working path, and return whether a path works.

        The wait ends at most `_SEARCH_SECONDS` after the search for a path began.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._searching_since + _SEARCH_SECONDS):
                await self._has_path.wait()
        return self._has_path.is_set()

    def send(self, datagrams: Sequence[bytes]) -> None:
        """Send QUIC datagrams."""
        now = self._sent_at = self._loop.time()
        data = [self._header + datagram for datagram in datagrams]
        if self.is_stranger:
            routes = tuple(filter(None, [self._last_route]))
        else:
            routes = selection.data_routes(self._state, now)
            if self._state.working is None:
                self._held.extend(datagrams)
        size = sum(map(len, data))
        for route in routes:
            self._carriers.transmit(self.id, route, data)
            self.count_bytes(route.kind, "sent", size)
        if self._is_idle:
            self._tick()

    def send_control(self, message: Control, route: Route) -> None:
        """Send a control message."""
        self._carriers.transmit(self.id, route, [self.codec.encode(message)])

    def count_bytes(self, kind: PathKind, direction: str, size: int) -> None:
        """Count QUIC traffic."""
        self._bytes[kind, direction] += size
        self._carriers.metrics.count_bytes(kind.value, direction, size)

    def on_probe(self, probe: Probe, route: Route) -> None:
        """Answer the peer's probe, then probe its route and the addresses that it announces."""
        observed = route.address if route.kind is PathKind.DIRECT else ""
        self.send_control(Answer(probe.nonce, observed), route)
        if self.is_stranger:
            self._last_route = route
            return
        now, state = self._loop.time(), self._state
        path, announced = state.paths.get(route), probe.addresses[: packets.ADDRESSES_MAX]
        is_news = announced != self._announced or now - self._announced_at > _RELEARN_SECONDS
        if not is_news and path is not None and path.working_since is not None:
            return
        self._announced, self._announced_at = announced, now
        direct = [Route(PathKind.DIRECT, text) for text in announced if is_unicast(text)]
        state = selection.with_learned(state, (*direct, route), now)
        self._update(selection.with_probe_due(state, route))
        self._tick()

    def on_answer(self, answer: Answer, route: Route) -> None:
        """Record that a route works."""
        probed, sent_at = self._pending.pop(answer.nonce, (None, 0.0))
        # Ignore an answer that arrives on a different route, because that answer does not prove
        # that the probed route works in both directions.
        if probed != route:
            return
        self._update(
            selection.after_answer(self._state, route, sent_at=sent_at, now=self._loop.time())
        )
        if answer.observed != self.observed and is_unicast(answer.observed):
            self.observed = answer.observed
            self._carriers.record_observed(self.id, answer.observed)

    def on_relay_state(self, url: str, *, connected: bool) -> None:
        """Handle a change of this node's connection to a relay."""
        route = Route(PathKind.RELAY, url)
        if route in self._state.paths:
            state = selection.after_loss(self._state, route, self._loop.time())
            self._update(selection.with_probe_due(state, route) if connected else state)
            self._tick()

    def announce_addresses(self) -> None:
        """Send this node's addresses to the peer now, so that both nodes start hole punching."""
        if self._state.working is not None:
            self._probe(self._state.working)

    def status(self) -> PeerPath:
        """Return the path in use and the traffic, for the API."""
        route = self._state.working
        return PeerPath(
            node=self.name,
            peer_id=self.id,
            path=self.kind,
            address="" if route is None else route.address,
            round_trip_us=0 if route is None else round(self._state.paths[route].round_trip * 1e6),
            switches=self._switches,
            direct_sent_bytes=self._bytes[PathKind.DIRECT, "sent"],
            direct_received_bytes=self._bytes[PathKind.DIRECT, "received"],
            relay_sent_bytes=self._bytes[PathKind.RELAY, "sent"],
            relay_received_bytes=self._bytes[PathKind.RELAY, "received"],
        )

    def _tick(self) -> None:
        now = self._loop.time()
        is_busy = now - self._sent_at < _BUSY_SECONDS
        state, due = selection.advance(self._state, now, is_busy=is_busy)
        self._is_idle = False  # `_update` may call `send`, which must not start another tick
        self._update(state)
        for route in due:
            self._probe(route)
        self._is_idle = not is_busy and selection.is_settled(state)
        seconds = _IDLE_TICK_SECONDS if self._is_idle else _TICK_SECONDS
        self.close()
        self._timer = self._loop.call_later(seconds, self._tick)

    def _probe(self, route: Route) -> None:
        nonce = os.urandom(_NONCE_BYTES)
        self._pending[nonce] = route, self._loop.time()
        if len(self._pending) > _PENDING_PROBES_MAX:
            del self._pending[next(iter(self._pending))]
        self.send_control(Probe(nonce, self._carriers.own_addresses()), route)

    def _update(self, state: Selection) -> None:
        before, self._state = self._state.working, state
        if (route := state.working) == before:
            return
        self._switches += 1
        self._carriers.metrics.switches.labels(self.kind.value).inc()
        if route is None:
            self._has_path.clear()
            self._searching_since = self._loop.time()
            _log.warning("lost the last path to a node", to=self.name)
            return
        self._has_path.set()
        _log.info("selected a path to a node", to=self.name, path=route.kind, via=route.address)
        if before is None:
            self.announce_addresses()  # this node's addresses may have changed since the last probe
        if held := tuple(self._held):
            self._held.clear()
            self.send(held)
