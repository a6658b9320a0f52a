"""A cluster of three nodes that are connected by both gRPC and QUIC, for transport faults.

All faults share the cluster, and must leave it healthy. Node n1 calls the other nodes over gRPC, n3
calls them over QUIC, and n2 runs the VM.
"""

from __future__ import annotations

import asyncio
import functools
import itertools
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

from blixard.client.aio import AsyncClient
from blixard.client.loop_thread import LoopThread
from blixard.client.retry import NEVER
from blixard.model.errors import BlixardError, Code
from blixard.model.transport import CircuitState, ServiceGroup, TransportKind
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.network.transport_partitions import TransportPartitions
from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import until
from tests.system.faults.environment import TIMEOUT_SECONDS, require
from tests.system.faults.instrumentation import Counters

GRPC, IROH = TransportKind.GRPC, TransportKind.IROH
ENTRY_NODES = {GRPC: "n1", IROH: "n3"}
"""For each transport, the node that prefers it for calls to other nodes."""
TARGET = "n2"
VM = "web"
MIB = 2**20

SETTINGS = {
    "transport.mode": "dual",
    "transport.strategy.raft_transport": "adaptive",
    "log.level": "debug",
}


class DualCluster:
    """The cluster, and a client for each node. The clients do not retry."""

    def __init__(
        self, root: Path, counters: Counters, cluster: Cluster, clients: dict[str, AsyncClient]
    ) -> None:
        assert isinstance(cluster.network, TransportPartitions)
        self.root = root
        self.counters = counters
        self.cluster = cluster
        self.partitions = cluster.network
        self.clients = clients
        self._numbers = itertools.count(1)

    def client_using(self, kind: TransportKind) -> AsyncClient:
        """Return a client of the node that prefers a transport."""
        return self.clients[ENTRY_NODES[kind]]

    def new_name(self) -> str:
        """Return a unique name."""
        return f"mark{next(self._numbers)}"

    async def make_leader(self, name: str = TARGET) -> None:
        """Make a node the leader."""
        if await self.cluster.leader() != name:
            await self.clients[name].transfer_leadership(name)

    async def wait_for_transport(self, kind: TransportKind, to: str = TARGET) -> None:
        """Wait until the node that prefers a transport uses it again."""
        client = self.client_using(kind)

        async def is_circuit_closed() -> bool:
            await client.transport_status(to)  # the call makes the node probe the transport
            links = (await client.transport_status()).links
            states = [link.state for link in links if (link.node, link.transport) == (to, kind)]
            return states == [CircuitState.CLOSED]

        await until(
            is_circuit_closed,
            f"{ENTRY_NODES[kind]} cannot reach {to} over {kind}",
            ignore=is_unanswered,
        )

    async def recover(self) -> None:
        """Start all nodes, heal the network, and wait until the preferred transports are in use."""
        await self.cluster.recover()
        for kind in ENTRY_NODES:
            await self.wait_for_transport(kind)


class _SharedCluster:
    """This process's cluster, with the event loop on which its network proxies run."""

    def __init__(self) -> None:
        self._thread = LoopThread()
        self._stack = AsyncExitStack()
        try:
            self.dual = self._thread.run(self._start())
        except BaseException:
            self.close()
            raise

    def run(self, fault: Callable[[DualCluster], Awaitable[str]]) -> str:
        """Run a fault, then restore the cluster."""
        return self._thread.run(self._run(fault))

    def close(self) -> None:
        """Stop the cluster."""
        self._thread.run(self._stack.aclose())
        self._thread.close()

    async def _run(self, fault: Callable[[DualCluster], Awaitable[str]]) -> str:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            message = await fault(self.dual)
            await self.dual.recover()
        for daemon in self.dual.cluster.daemons.values():
            for line in daemon.events:
                require(
                    line["event"] != "request failed", f"an internal error on {daemon.name}: {line}"
                )
        return message

    async def _start(self) -> DualCluster:
        enter = self._stack.enter_async_context
        root = self._stack.enter_context(scratch_directory())
        counters = Counters(root)
        cluster = await enter(
            Cluster(
                root,
                settings=SETTINGS,
                member_settings={
                    "n3": {"transport.strategy.prefer_iroh_for": ",".join(ServiceGroup)}
                },
                network=TransportPartitions,
                prelude=counters.prelude,
            )
        )
        clients = {
            name: await enter(AsyncClient(endpoint, retry=NEVER, timeout=TIMEOUT_SECONDS))
            for name, endpoint in cluster.endpoints.items()
        }
        disk = root / "disk.raw"
        disk.write_bytes(b"\x55" * MIB)
        await clients[TARGET].upload_image(disk, "disk", "1")
        spec = VmSpec(name=VM, image="disk:1")
        await clients[TARGET].create_vm(spec, power=Power.RUNNING, on_node=TARGET)
        await clients[TARGET].wait_vm(VM, [WaitCondition.RUNNING])
        return DualCluster(root, counters, cluster, clients)


_running: list[_SharedCluster] = []


def dual(fault: Callable[[DualCluster], Awaitable[str]]) -> Callable[[], str]:
    """Run a fault on the shared cluster. After a failure, the next fault gets a new cluster."""

    @functools.wraps(fault)
    def attempt() -> str:
        if not _running:
            _running.append(_SharedCluster())
        try:
            return _running[0].run(fault)
        except BaseException:
            close()
            raise

    return attempt


def close() -> None:
    """Stop the shared cluster, if it is running."""
    while _running:
        _running.pop().close()


def is_unanswered(error: Exception) -> bool:
    """Return whether a call failed because a node did not answer."""
    codes = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
    return isinstance(error, BlixardError) and error.code in codes
