"""A cluster of real daemons on loopback, whose members a test can kill, freeze and partition.

    async with Cluster(root, size=3) as cluster:
        async with AsyncClient(cluster.endpoint("n2")) as client: ...
        await cluster.kill("n1")                   # kill -9
        cluster.freeze("n2")                       # SIGSTOP
        cluster.network.split(["n1", "n2"], ["n3"])
        await cluster.recover()                    # all members run and are connected again

The first member bootstraps the cluster, and the others join with enrolment tokens, as in
production. Each has its own data directory. All traffic between members goes through `network`.
"""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Self

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Member, MemberState
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from tests.support.clusters.faultable import FaultableCluster
from tests.support.network.partitions import Partitions
from tests.support.programs.daemon import ROOT, DaemonFailed, DaemonProcess

TIMEOUT_SECONDS = 180


class Cluster(FaultableCluster):
    """An async context manager for the members ``n1`` to ``nSIZE``.

    :param root: a directory with a short path.
    :param agents: the number of additional agent nodes, named from ``a1`` on.
    :param settings: settings for every daemon, overriding the test defaults.
    :param member_settings: settings by member name, overriding `settings`.
    :param network: the class that relays traffic between members.
    :param prelude: Python statements that every daemon runs first, to inject a fault.
    :param program: see DaemonProcess.
    :param on_bootstrapped: blocking hook, called with the first daemon before the others join. It
        must leave that daemon running as the only member.
    """

    def __init__(
        self,
        root: Path,
        *,
        size: int = 3,
        agents: int = 0,
        settings: Mapping[str, str | None] | None = None,
        member_settings: Mapping[str, Mapping[str, str | None]] | None = None,
        network: type[Partitions] = Partitions,
        prelude: str = "",
        program: Path = ROOT,
        on_bootstrapped: Callable[[DaemonProcess], None] = lambda founder: None,
    ) -> None:
        super().__init__()
        self._root = root
        self._settings = dict(settings or {})
        self._member_settings = dict(member_settings or {})
        self._prelude = prelude
        self._program = program
        self._on_bootstrapped = on_bootstrapped
        self._voters = size
        self.names = (
            *(f"n{number}" for number in range(1, size + 1)),
            *(f"a{number}" for number in range(1, agents + 1)),
        )
        self.daemons: dict[str, DaemonProcess] = {}
        # Give this cluster its own loopback subnet, so that all members can use the same port.
        self._port = _free_port()
        subnet = f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}"
        self._hosts = {name: f"{subnet}.{at}" for at, name in enumerate(self.names, start=1)}
        self.network = network(
            {name: (host, self._port) for name, host in self._hosts.items()},
            self.pids,
            host=f"{subnet}.254",
        )
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(self.network)
            stack.callback(self._close)
            founder, *others = self.names
            await self._create_member(founder, {})
            await asyncio.to_thread(self._on_bootstrapped, self.daemons[founder])
            for name in others:
                await self._create_member(name, await self._join_settings(founder, name))
            await self.wait_converged()
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_exc: object) -> None:
        await self._stack.aclose()

    def endpoint(self, name: str) -> str:
        """Return the client endpoint of a member's HTTP Unix socket."""
        return self.daemons[name].endpoint

    @property
    def endpoints(self) -> dict[str, str]:
        """The endpoint of each member, by name."""
        return {name: self.endpoint(name) for name in self.names}

    def pids(self) -> dict[str, int]:
        """See Breakable."""
        return {name: daemon.pid for name, daemon in self.daemons.items() if daemon.is_running}

    async def kill_process(self, name: str) -> None:
        """See Breakable."""
        await asyncio.to_thread(self.daemons[name].kill)

    async def start_member(self, name: str) -> None:
        """See Breakable."""
        await asyncio.to_thread(self.daemons[name].start)

    async def leader(self) -> str:
        """Wait for a leader and return its name."""
        return next(member.name for member in await self._poll_members(_has_leader) if member.leads)

    async def wait_converged(self) -> None:
        """Wait until all voters can vote and have caught up."""
        await self._poll_members(lambda members: _are_voters_ready(members, self._voters))

    async def _poll_members(
        self, predicate: Callable[[tuple[Member, ...]], bool]
    ) -> tuple[Member, ...]:
        """Poll the members until one reports a member list that satisfies `predicate`; return
        it.
        """
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while True:
                for name in filter(self._is_responsive, self.names):
                    members = await self._members(name)
                    if predicate(members):
                        return members
                await asyncio.sleep(0.1)  # member status can only be polled

    def _is_responsive(self, name: str) -> bool:
        return self.is_running(name) and name not in self.frozen

    async def _members(self, name: str) -> tuple[Member, ...]:
        """Return the member list as `name` reports it, or () if that member is unavailable."""
        async with AsyncClient(self.endpoint(name), timeout=5) as client:
            try:
                return (await client.members()).members
            except BlixardError as error:
                if error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
                    raise
                return ()

    async def _create_member(self, name: str, join_settings: Mapping[str, str]) -> None:
        root = self._root / name
        root.mkdir(mode=0o711, exist_ok=True)
        own = {
            "cluster.bind_address": f"{self._hosts[name]}:{self._port}",
            "cluster.advertise_address": self.network.address(name),
        }
        self.daemons[name] = DaemonProcess(
            root,
            name=name,
            settings=own
            | dict(join_settings)
            | self._settings
            | dict(self._member_settings.get(name, {})),
            prelude=self._prelude,
            program=self._program,
        )
        try:
            await asyncio.to_thread(self.daemons[name].start)
        except DaemonFailed as failure:
            # Only the member that has served a failed join logs its cause.
            for other in sorted(self.daemons.keys() - {name}):
                failure.add_note(f"--- log of {other} ---\n{self.daemons[other].log}")
            raise

    async def _join_settings(self, first_member: str, name: str) -> dict[str, str]:
        """Create an enrolment token and return the settings with which `name` joins."""
        async with AsyncClient(self.endpoint(first_member)) as client:
            role = MemberRole.VOTER if name.startswith("n") else MemberRole.AGENT
            token, _ = await client.create_enrolment(role=role)
        file = self._root / f"{name}.token"
        file.write_text(token)
        file.chmod(0o600)
        address = self.daemons[first_member].ready["grpc"]
        return {"cluster.join": address, "cluster.join_token_file": str(file)}

    def _close(self) -> None:
        for daemon in self.daemons.values():
            daemon.close()


def _free_port() -> int:
    """Return a port that is free on all addresses. A default daemon binds 7002 on all."""
    with socket.socket() as probe:
        probe.bind(("", 0))
        port: int = probe.getsockname()[1]
        return port


def _has_leader(members: tuple[Member, ...]) -> bool:
    return any(member.leads for member in members)


def _are_voters_ready(members: tuple[Member, ...], size: int) -> bool:
    """Return whether all voters are ready. Only the leader's view has replication progress."""
    ready = [member for member in members if member.votes and member.state is MemberState.READY]
    return len(ready) == size and _has_leader(members)
