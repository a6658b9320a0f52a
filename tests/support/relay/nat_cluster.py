"""A cluster of real daemons (fake backend) on the hosts of the NAT test network.

    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        await cluster.add("n1", Nat.SYMMETRIC, relay)     # the first node bootstraps the cluster
        await cluster.add("n2", Nat.SYMMETRIC, relay)     # the others join with a token
        await cluster.wait_path("n1", "n2", PathKind.RELAY)

The test talks to the daemons over their Unix sockets, which belong to no network namespace.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import TypeVar

from blixard.client.aio import AsyncClient
from blixard.config.formats import relay_origin
from blixard.model.cluster import MemberState
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRole
from blixard.model.transport import PathKind, PeerPath
from tests.support.network.nat import Host, Nat, NatNetwork, nat_network
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess, scratch_directory
from tests.support.relay.process import RelayProcess, relay_process

T = TypeVar("T")
TIMEOUT_SECONDS = 120


def relay_settings(relay: RelayProcess) -> dict[str, str]:
    """Return the settings of a node whose home relay is `relay`."""
    return {
        "transport.iroh.home_relay": relay.url,
        "transport.iroh.relay_token_file": str(relay.token_file),
        "transport.iroh.relay_ca_file": str(relay.ca_file),
    }


class NatCluster:
    """See `nat_cluster`."""

    def __init__(self, root: Path, network: NatNetwork, stack: ExitStack) -> None:
        self.root = root
        self.network = network
        self.hosts: dict[str, Host] = {}
        self.daemons: dict[str, DaemonProcess] = {}
        self._stack = stack

    async def add_relay(self, settings: str = "") -> RelayProcess:
        """Start a relay on a public host of its own."""
        relay = relay_process(self.network.add_host(), settings)
        return await asyncio.to_thread(self._stack.enter_context, relay)

    def create(
        self,
        name: str,
        host: Nat | Host,
        relay: RelayProcess | None,
        settings: Mapping[str, str] | None = None,
    ) -> DaemonProcess:
        """Create a node's host and daemon without starting the daemon."""
        host = self.hosts[name] = self.network.add_host(host) if isinstance(host, Nat) else host
        (self.root / name).mkdir(mode=0o711)
        daemon = self.daemons[name] = DaemonProcess(
            self.root / name,
            name=name,
            settings={
                "cluster.bind_address": None,
                "transport.grpc.bind_address": None,
                "p2p.bind_address": None,
                "migration.bind_address": None,
                **(relay_settings(relay) if relay else {}),
                **(settings or {}),
            },
            prelude=f"{AFTER_IMPORTS}import ctypes, os\n"
            f"namespace = os.open('/run/netns/{host.namespace}', os.O_RDONLY)\n"
            "assert ctypes.CDLL(None).setns(namespace, 0) == 0",
        )
        self._stack.callback(daemon.close)
        return daemon

    async def add(
        self,
        name: str,
        host: Nat | Host,
        relay: RelayProcess | None,
        settings: Mapping[str, str] | None = None,
        *,
        by_address: bool = False,
        role: MemberRole = MemberRole.VOTER,
    ) -> None:
        """Start a node, which joins the first node through the token's relay or `by_address`."""
        founder = next(iter(self.daemons), None)
        daemon = self.create(name, host, relay, settings)
        if founder is not None:
            token_file = self.root / f"{name}.token"
            token_file.write_text(await self.token(founder, role))
            daemon.settings["cluster.join_token_file"] = str(token_file)
            if by_address:
                daemon.settings["cluster.join"] = f"{self.hosts[founder].address}:7001"
        await asyncio.to_thread(daemon.start)

    async def token(self, issuer: str, role: MemberRole = MemberRole.VOTER) -> str:
        """Create an enrolment token."""
        async with self.client(issuer) as client:
            return (await client.create_enrolment(role=role))[0]

    def client(self, name: str) -> AsyncClient:
        """Return a client of a node."""
        return AsyncClient(self.daemons[name].endpoint, timeout=TIMEOUT_SECONDS)

    async def until(self, name: str, check: Callable[[AsyncClient], Awaitable[T | None]]) -> T:
        """Poll a node until `check` returns a true value, and return that value."""
        async with asyncio.timeout(TIMEOUT_SECONDS), self.client(name) as client:
            while True:
                with suppress(BlixardError):
                    if result := await check(client):
                        return result
                await asyncio.sleep(0.2)  # the status calls can only be polled

    async def wait_voters(self, name: str, count: int) -> None:
        """Wait until `count` voters have caught up."""

        async def check(client: AsyncClient) -> bool:
            members = (await client.members()).members
            return sum(m.votes and m.state is MemberState.READY for m in members) == count

        await self.until(name, check)

    async def wait_leader(self, name: str, *candidates: str) -> str:
        """Wait until a node reports one of `candidates` as the leader."""

        async def check(client: AsyncClient) -> str:
            leader = (await client.members()).leader
            return leader if leader in candidates else ""

        return await self.until(name, check)

    async def wait_path(self, name: str, peer: str, kind: PathKind, url: str = "") -> PeerPath:
        """Wait until a node's path to `peer` is of this kind, and uses the relay `url` if given."""

        async def check(client: AsyncClient) -> PeerPath | None:
            paths = (await client.transport_status()).paths
            path = next((p for p in paths if (p.node, p.path) == (peer, kind)), None)
            return path if path is not None and relay_origin(url) in ("", path.address) else None

        return await self.until(name, check)

    async def commit(self, name: str) -> None:
        """Commit a change through a node, retrying until the cluster has quorum."""
        await self.until(name, lambda client: client.create_enrolment())


@asynccontextmanager
async def nat_cluster() -> AsyncIterator[NatCluster]:
    """Yield an empty cluster. The daemons' logs are printed if the block fails."""
    with scratch_directory() as root, nat_network() as network, ExitStack() as stack:
        cluster = NatCluster(root, network, stack)
        try:
            yield cluster
        except BaseException:
            for name, daemon in cluster.daemons.items():
                print(f"--- {name}\n{daemon.log[-20_000:]}")
            raise
