"""One node behind two real listeners, and the endpoint that chooses between them.

gRPC is itself; HTTP stands for the other transport. `Call.transport` tells which one brought a
call.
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
WIRE = {GRPC: "grpc", IROH: "http"}
OTHER = {GRPC: IROH, IROH: GRPC}
PATIENCE = 60.0
SLOW = ProbeTimeouts(wait_seconds=PATIENCE, probe_seconds=PATIENCE)
"""A busy machine answers late, and that is no failure here."""


class Node:
    """`endpoint` calls it; `kill` and `revive` one of its listeners."""

    def __init__(self, folder: Path, preferred: TransportKind, patience: ProbeTimeouts) -> None:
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
        own = {kind: partial(self.endpoints.__getitem__, kind) for kind in TransportKind}
        self.links = NodeLinks("n2", rules, own, metrics=self.metrics.transports, timeouts=patience)
        self.endpoint = FallbackEndpoint(self.links, self.endpoints.__getitem__)

    async def revive(self, kind: TransportKind) -> None:
        server = GrpcServer(self.dispatcher) if kind is GRPC else HttpServer(self.dispatcher)
        await server.listen_unix(self._folder / f"{WIRE[kind]}.sock")
        self._servers[kind] = server

    async def kill(self, kind: TransportKind) -> None:
        await self._servers.pop(kind).close(0.05)

    async def close(self) -> None:
        await self.links.close()
        await self.endpoint.close()
        for kind in tuple(self._servers):
            await self.kill(kind)

    def wires(self, key: str = "") -> list[str]:
        """By which wire each call of a method came; of all but health checks without one."""
        return [
            call.transport
            for call in self.dispatcher.calls
            if (call.method.key == key if key else call.method.name != "HealthCheck")
        ]

    def figure(self, name: str, kind: TransportKind, group: ServiceGroup) -> float:
        found = self.metrics.transports.samples().get((kind.value, group.value), {})
        return found.get(name, 0.0)


@asynccontextmanager
async def node(preferred: TransportKind, patience: ProbeTimeouts = SLOW) -> AsyncIterator[Node]:
    with short_directory() as folder:
        one = Node(folder, preferred, patience)
        try:
            for kind in TransportKind:
                await one.revive(kind)
            yield one
        finally:
            await one.close()
