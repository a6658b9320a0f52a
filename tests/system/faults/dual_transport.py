"""Three members that call each other over gRPC and QUIC, for the faults of transports.

They are started once for all faults, which leave them whole. What is asked of n1 reaches the others
over gRPC, what is asked of n3 over QUIC; n2 has the VM.
"""

from __future__ import annotations

import asyncio
import functools
import itertools
import time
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
from tests.system.faults.environment import PATIENCE_SECONDS, require
from tests.system.faults.instrumentation import Tally

GRPC, IROH = TransportKind.GRPC, TransportKind.IROH
ASKED = {GRPC: "n1", IROH: "n3"}
"""The member that calls the others over a transport as long as that works."""
TARGET = "n2"
VM = "web"
MIB = 2**20

SETTINGS = {
    "transport.mode": "dual",
    "transport.strategy.raft_transport": "adaptive",
    "log.level": "debug",
}


class Dual:
    """The cluster, and clients of its members that try each call once."""

    def __init__(
        self, root: Path, tally: Tally, cluster: Cluster, clients: dict[str, AsyncClient]
    ) -> None:
        assert isinstance(cluster.network, TransportPartitions)
        self.root = root
        self.tally = tally
        self.cluster = cluster
        self.doors = cluster.network
        self.clients = clients
        self._numbers = itertools.count(1)

    def asked(self, kind: TransportKind) -> AsyncClient:
        """A client of the member that prefers a transport."""
        return self.clients[ASKED[kind]]

    def new_name(self) -> str:
        """One that was not there before."""
        return f"mark{next(self._numbers)}"

    async def lead(self, name: str = TARGET) -> None:
        """Have a member lead."""
        if await self.cluster.leader() != name:
            await self.clients[name].transfer_leadership(name)

    async def works(self, kind: TransportKind, to: str = TARGET) -> None:
        """Wait until a member's calls take the transport that it prefers."""
        client = self.asked(kind)

        async def closed() -> bool:
            await client.transport_status(to)  # gives a reason to look whether it works again
            links = (await client.transport_status()).links
            states = [one.state for one in links if (one.node, one.transport) == (to, kind)]
            return states == [CircuitState.CLOSED]

        await until(closed, f"{ASKED[kind]} does not reach {to} over {kind} any more")

    async def mend(self) -> None:
        """Everybody runs, hears the others, and has the transport back that it prefers."""
        await self.cluster.recover()
        for kind in ASKED:
            await self.works(kind)


class _Shared:
    """The one cluster of this process, with the event loop that its network runs on."""

    def __init__(self) -> None:
        self._thread = LoopThread()
        self._stack = AsyncExitStack()
        try:
            self.dual = self._thread.run(self._start())
        except BaseException:
            self.close()
            raise

    def run(self, fault: Callable[[Dual], Awaitable[str]]) -> str:
        """Do harm, and mend it."""
        return self._thread.run(self._run(fault))

    def close(self) -> None:
        """End the cluster."""
        self._thread.run(self._stack.aclose())
        self._thread.close()

    async def _run(self, fault: Callable[[Dual], Awaitable[str]]) -> str:
        async with asyncio.timeout(PATIENCE_SECONDS):
            said = await fault(self.dual)
            await self.dual.mend()
        for daemon in self.dual.cluster.daemons.values():
            for line in daemon.events:
                require(line["event"] != "request failed", f"a defect in {daemon.name}: {line}")
        return said

    async def _start(self) -> Dual:
        enter = self._stack.enter_async_context
        root = self._stack.enter_context(scratch_directory())
        tally = Tally(root)
        cluster = await enter(
            Cluster(
                root,
                settings=SETTINGS,
                member_settings={
                    "n3": {"transport.strategy.prefer_iroh_for": ",".join(ServiceGroup)}
                },
                network=TransportPartitions,
                prelude=tally.prelude,
            )
        )
        clients = {
            name: await enter(AsyncClient(at, retry=NEVER, timeout=PATIENCE_SECONDS))
            for name, at in cluster.endpoints.items()
        }
        disk = root / "disk.raw"
        disk.write_bytes(b"\x55" * MIB)
        await clients[TARGET].upload_image(disk, "disk", "1")  # its VMs are where it is
        await clients[TARGET].create_vm(VmSpec(name=VM, image="disk:1"), power=Power.RUNNING)
        await clients[TARGET].wait_vm(VM, [WaitCondition.RUNNING])
        return Dual(root, tally, cluster, clients)


_running: list[_Shared] = []


def dual(fault: Callable[[Dual], Awaitable[str]]) -> Callable[[], str]:
    """A fault on the cluster that all of these share. One that fails leaves the next a new one."""

    @functools.wraps(fault)
    def attempt() -> str:
        if not _running:
            _running.append(_Shared())
        try:
            return _running[0].run(fault)
        except BaseException:
            close()
            raise

    return attempt


def close() -> None:
    """End the shared cluster, if there is one."""
    while _running:
        _running.pop().close()


async def until(holds: Callable[[], Awaitable[bool]], otherwise: str) -> None:
    """Wait until something holds that nothing announces. :raises Harm: where it never does."""
    deadline = time.monotonic() + PATIENCE_SECONDS / 2
    while True:
        try:
            if await holds():
                return
        except BlixardError as error:
            if error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
                raise
        require(time.monotonic() < deadline, otherwise)
        await asyncio.sleep(0.05)
