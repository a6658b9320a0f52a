"""Keeps this node connected to its own relays and, if permitted, to its peers' relays.

A relay is a server that forwards packets between nodes behind NAT.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from blixard.aiokit.tasks import spawn
from blixard.config.formats import relay_origin
from blixard.config.settings import Iroh
from blixard.config.text_files import read_text
from blixard.model.errors import BlixardError, Code
from blixard.model.transport import RelayConnection
from blixard.security.peer_id import PeerKey
from blixard.transport.relay.client import RelayClient, RelayState

PEER_RELAYS_MAX = 16


@dataclass(frozen=True, kw_only=True)
class RelayAccess:
    """The relays that a node may contact, and its credentials. ``repr`` omits the token."""

    urls: tuple[str, ...] = ()
    use_peer_relays: bool = True
    token: str = field(default="", repr=False)
    ca_pem: bytes = b""
    discovery_port: int = 0

    def permits(self, url: str) -> bool:
        """Return whether the settings allow a connection to the relay that a peer names."""
        is_valid = bool(url) and relay_origin(url) == url
        return url in self.urls or (bool(self.urls) and self.use_peer_relays and is_valid)


def read_access(settings: Iroh) -> RelayAccess:
    """Read the files that the relay settings name. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if a file cannot be read.
    """
    if not settings.relays:
        return RelayAccess()
    return RelayAccess(
        urls=settings.relays,
        use_peer_relays=settings.use_peer_relays,
        token=_read_file(settings.relay_token_file, "relay_token_file").strip(),
        ca_pem=_read_file(settings.relay_ca_file, "relay_ca_file").encode(),
        discovery_port=settings.relay_discovery_port,
    )


def _read_file(path: str, key: str) -> str:
    try:
        return read_text(Path(path)) if path else ""
    except (OSError, ValueError) as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"cannot read {path}: {error}", field=f"transport.iroh.{key}"
        ) from error


class RelayPool:
    """One client per relay. Connecting never blocks the caller.

    :param on_packets: called with the relay's URL, the sender's peer ID and the packets.
    :param on_state: called with a relay's URL and whether the client is now connected.
    """

    def __init__(
        self,
        access: RelayAccess,
        key: PeerKey,
        *,
        on_packets: Callable[[str, str, list[bytes]], None],
        on_state: Callable[[str, bool], None],
    ) -> None:
        self.access = access
        self.clients: dict[str, RelayClient] = {}
        self._key = key
        self._on_packets = on_packets
        self._on_state = on_state
        self._connected: set[str] = set()
        self._peer_relays: Collection[str] = ()
        self._is_paused = False
        self._changed = asyncio.Event()
        self._closing: set[asyncio.Task[None]] = set()

    @property
    def is_reachable(self) -> bool:
        """Whether one of this node's own relays is connected."""
        return not self._connected.isdisjoint(self.access.urls)

    @property
    def outage(self) -> str:
        """Each relay's URL and problem if no relay is connected, and otherwise ''."""
        if self._connected:
            return ""
        return ", ".join(
            f"{url} ({client.state.problem or 'still connecting'})"
            for url, client in self.clients.items()
        )

    def connect(self, peer_relays: Collection[str]) -> None:
        """Connect to this node's relays and the permitted `peer_relays`.

        Disconnect from all other relays.
        """
        others = sorted(set(filter(self.access.permits, peer_relays)) - set(self.access.urls))
        self._peer_relays = peer_relays
        urls = () if self._is_paused else (*self.access.urls, *others[:PEER_RELAYS_MAX])
        for url in self.clients.keys() - urls:
            self._disconnect(url)
        for url in urls:
            if url not in self.clients:
                self.clients[url] = RelayClient(
                    url,
                    self._key,
                    # The token is secret, so send it only to this node's own relays.
                    token=self.access.token if url in self.access.urls else "",
                    ca_pem=self.access.ca_pem,
                    on_datagrams=partial(self._on_packets, url),
                    on_state=partial(self._record_state, url),
                )
                self.clients[url].start()

    async def wait_connected(self, url: str) -> str:
        """Wait until the client of a relay is connected, and return the relay's IP address."""
        while url not in self._connected:
            self._changed.clear()
            await self._changed.wait()
        return self.clients[url].state.relay_ip

    async def wait_reachable(self) -> None:
        """Wait until one of this node's own relays is connected."""
        while not self.is_reachable:
            self._changed.clear()
            await self._changed.wait()

    def send(self, url: str, peer_id: str, packets: Sequence[bytes]) -> None:
        """Send packets through a relay, or drop them if that relay is not connected."""
        if url in self._connected:
            self.clients[url].send_batch(peer_id, packets)

    def status(self) -> tuple[RelayConnection, ...]:
        """Return the state of each connection."""
        return tuple(
            RelayConnection(
                url=url,
                configured=url in self.access.urls,
                connected=client.state.connected,
                error=client.state.problem or client.certificate_problem,
                round_trip_us=round((client.rtt_seconds or 0) * 1e6),
                certificate_expires_at_ms=client.certificate_expires_at_ms,
            )
            for url, client in self.clients.items()
        )

    @asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Disconnect from all relays for the duration of the block."""
        self._is_paused = True
        try:
            await self.disconnect()
            yield
        finally:
            self._is_paused = False
            self.connect(self._peer_relays)

    async def disconnect(self) -> None:
        """Disconnect from all relays."""
        for url in tuple(self.clients):
            self._disconnect(url)
        await asyncio.gather(*self._closing)

    def _disconnect(self, url: str) -> None:
        self._record_state(url, RelayState())
        # `close` raises nothing, because the client reports its own failures.
        task = spawn(self.clients.pop(url).close(), name="leave a relay", on_failure=lambda _: None)
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)

    def _record_state(self, url: str, state: RelayState) -> None:
        if url in self.clients and state.connected != (url in self._connected):
            self._connected ^= {url}
            self._changed.set()
            self._on_state(url, state.connected)
