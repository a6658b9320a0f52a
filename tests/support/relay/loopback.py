"""A real relay on loopback, in the test's own event loop, and clients that record their events."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from blixard.security.peer_id import PeerKey, new_peer_key
from blixard.transport.relay.client import RelayClient, RelayState
from blixard.transport.relay.discovery.server import DiscoveryServer, server_configuration
from blixard.transport.relay.server.access import Access
from blixard.transport.relay.server.limits import RelayLimits
from blixard.transport.relay.server.listener import RelayServer
from tests.support.security.certificates import certificates
from tests.support.waiting import until

TOKEN = "relay-token-for-tests"
METRICS_TOKEN = "metrics-token-for-tests"
WAIT_SECONDS = 60


class RecordingClient(RelayClient):
    """A client that records the arguments of its callbacks."""

    def __init__(self, url: str, key: PeerKey | None = None, **options: Any) -> None:
        self.key = key or new_peer_key()
        self.received: list[tuple[str, bytes]] = []
        self.gone: list[str] = []
        self.states: list[RelayState] = []
        super().__init__(
            url,
            self.key,
            on_datagrams=lambda peer, batch: self.received.extend((peer, d) for d in batch),
            on_peer_gone=self.gone.append,
            on_state=self.states.append,
            **options,
        )


class LoopbackRelay:
    """A relay on 127.0.0.1 that admits `TOKEN`. It keeps its ports when it is started again."""

    def __init__(self, access: Access | None = None, limits: RelayLimits | None = None) -> None:
        self.token = TOKEN
        self.ca_pem = certificates().ca
        self.port = self.discovery_port = 0
        self.discovery: DiscoveryServer
        self.server: RelayServer
        self._access = access or Access(tokens=(TOKEN,), metrics_tokens=(METRICS_TOKEN,))
        self._limits = limits
        self._is_running = False
        self._clients: list[RelayClient] = []

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    async def start(self) -> None:
        self.server = RelayServer(self._access, self._limits)
        context = certificates().server_context()
        self.port = await self.server.listen("127.0.0.1", self.port, context)
        self.discovery = DiscoveryServer(
            "127.0.0.1",
            self.discovery_port,
            server_configuration(certificates().server, certificates().key),
            self.server.metrics.discoveries.inc,
        )
        self.discovery_port = self.discovery.port
        self._is_running = True

    async def stop(self, *, announce_restart: bool = False) -> None:
        """Drop all connections, as a killed relay does."""
        if self._is_running:
            self._is_running = False
            self.discovery.close()
            await self.server.close(announce_restart=announce_restart)

    def client(self, key: PeerKey | None = None, **options: Any) -> RecordingClient:
        """Return a started client, which is closed together with the relay."""
        options = {"token": self.token, "ca_pem": self.ca_pem, **options}
        client = RecordingClient(options.pop("url", self.url), key, **options)
        self._clients.append(client)
        client.start()
        return client

    async def connected_client(self, key: PeerKey | None = None, **options: Any) -> RecordingClient:
        client = self.client(key, **options)
        await until(lambda: client.state.connected)
        return client

    def metric(self, name: str, **labels: str) -> float:
        """Return a sample of the running server. The name omits ``blixard_relay_``."""
        return self.server.metrics.registry.get_sample_value(f"blixard_relay_{name}", labels) or 0

    async def close(self) -> None:
        for client in self._clients:
            await client.close()
        await self.stop()


@asynccontextmanager
async def loopback_relay(
    access: Access | None = None, limits: RelayLimits | None = None
) -> AsyncIterator[LoopbackRelay]:
    """Run a relay for the duration of the block."""
    relay = LoopbackRelay(access, limits)
    await relay.start()
    try:
        yield relay
    finally:
        await relay.close()
