"""One node behind two real listeners, and the endpoint that chooses between them.

HTTP stands in for the iroh transport. `Call.transport` shows which listener received a call.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from blixard.model.transport import ServiceGroup, TransportKind, TransportMode
from blixard.observability.metrics import Metrics
from blixard.transport.endpoint import Endpoint
from blixard.transport.grpc import GrpcClient, GrpcServer
from blixard.transport.http.client import HttpClient
from blixard.transport.http.server import HttpServer
from blixard.transport.strategy.endpoint import FallbackEndpoint
from blixard.transport.strategy.link import ProbeTimeouts
from blixard.transport.strategy.links import NodeLinks
from blixard.transport.strategy.rules import Rules
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.support.unix import short_directory

GRPC, IROH = TransportKind.GRPC, TransportKind.IROH
TRANSPORT_NAME = {GRPC: "grpc", IROH: "http"}
OTHER = {GRPC: IROH, IROH: GRPC}
TIMEOUT_SECONDS = 60.0
LONG_TIMEOUTS = ProbeTimeouts(wait_seconds=TIMEOUT_SECONDS, probe_seconds=TIMEOUT_SECONDS)
"""Long timeouts, so that a slow reply on a busy host does not count as a failure."""


class Node:
    """A node that `endpoint` calls. `kill` and `revive` stop and start one of its listeners."""

    def __init__(self, folder: Path, preferred: TransportKind, timeouts: ProbeTimeouts) -> None:
        self.dispatcher = ScriptedDispatcher()
        self.metrics = Metrics(version="1", node="n1")
        self._folder = folder
        self._servers: dict[TransportKind, GrpcServer | HttpServer] = {}
        self.endpoints: dict[TransportKind, Endpoint] = {
            GRPC: GrpcClient.unix(folder / "grpc.sock"),
            IROH: HttpClient.unix(folder / "http.sock"),
        }
        rules = Rules(
            mode=TransportMode.DUAL,
            prefer_iroh_for=frozenset(ServiceGroup if preferred is IROH else ()),
        )
        factories = {kind: partial(self.endpoints.__getitem__, kind) for kind in TransportKind}
        self.links = NodeLinks(
            "n2", rules, factories, metrics=self.metrics.transports, timeouts=timeouts
        )
        self.endpoint = FallbackEndpoint(self.links, self.endpoints.__getitem__)

    async def revive(self, kind: TransportKind) -> None:
        server = GrpcServer(self.dispatcher) if kind is GRPC else HttpServer(self.dispatcher)
        await server.listen_unix(self._folder / f"{TRANSPORT_NAME[kind]}.sock")
        self._servers[kind] = server

    async def kill(self, kind: TransportKind) -> None:
        await self._servers.pop(kind).close(0.05)

    async def close(self) -> None:
        await self.links.close()
        await self.endpoint.close()
        for kind in tuple(self._servers):
            await self.kill(kind)

    def transports_used(self, key: str = "") -> list[str]:
        """Return the transport of each call to method `key`, or of all but health checks."""
        return [
            call.transport
            for call in self.dispatcher.calls
            if (call.method.key == key if key else call.method.name != "HealthCheck")
        ]

    def metric(self, name: str, kind: TransportKind, group: ServiceGroup) -> float:
        found = self.metrics.transports.samples().get((kind.value, group.value), {})
        return found.get(name, 0.0)


@asynccontextmanager
async def node(
    preferred: TransportKind, timeouts: ProbeTimeouts = LONG_TIMEOUTS
) -> AsyncIterator[Node]:
    with short_directory() as folder:
        target = Node(folder, preferred, timeouts)
        try:
            for kind in TransportKind:
                await target.revive(kind)
            yield target
        finally:
            await target.close()
