"""Runs a Raft cluster without daemons. Each member is a process with engine, store and transport.

    with engines(root, Table, size=3) as cluster:
        cluster.kill(1)
        cluster.start(1)

A `Service`, which clients reach over gRPC, replaces Blixard's state machine and API.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from multiprocessing import get_context
from multiprocessing.context import SpawnProcess
from pathlib import Path
from random import SystemRandom
from typing import Any, Protocol

import grpc

from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.options import Options
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.store import RaftStore
from blixard.security.pki import NodeCredentials
from blixard.transport.grpc.peer import PeerCallbacks, PeerNetwork
from tests.support.security.member_certificates import CLUSTER, authority, member

_HOST = "127.0.0.1"


class Service(Protocol):
    """Both a state machine (see StateMachine) and a grpc.GenericRpcHandler."""

    engine: RaftEngine
    """Set before the first call."""

    def apply(self, index: int, payload: bytes) -> object: ...

    def snapshot(self) -> Iterator[bytes]: ...

    def decode(self, data: bytes) -> Any: ...

    def restore(self, data: bytes, index: int) -> None: ...

    def service(self, details: Any) -> Any: ...


@dataclass(frozen=True, kw_only=True)
class _MemberConfig:
    """The configuration of one process. `dial` has the peer address of each member."""

    number: int
    directory: Path
    credentials: NodeCredentials
    bind: str
    dial: Mapping[int, str]
    clients: str
    options: Options


class Engines:
    """The initial members, numbered from 1.

    `dial` has the address that each member advertises, and may be changed before the first start.
    """

    def __init__(
        self, root: Path, service: type[Service], *, size: int, options: Options | None = None
    ) -> None:
        self.numbers = range(1, size + 1)
        self._root = root
        self._service = service
        self._options = options or Options()
        self._reservations = [_reserve_port() for _ in range(2 * size)]
        ports = [reservation.getsockname()[1] for reservation in self._reservations]
        self.peer_ports = dict(zip(self.numbers, ports[:size], strict=True))
        self._client_ports = dict(zip(self.numbers, ports[size:], strict=True))
        self.dial = {number: f"{_HOST}:{port}" for number, port in self.peer_ports.items()}
        self._credentials = {number: authority().issue(member(number)) for number in self.numbers}
        self._processes: dict[int, SpawnProcess] = {}
        voters = ConfState(voters=tuple(self.numbers))
        for number in self.numbers:
            identity = Identity(cluster_id=CLUSTER, node_id=number, incarnation=1)
            create_for_bootstrap(self._directory(number), identity, voters, service().snapshot())

    def address(self, number: int) -> str:
        """Return a member's client address."""
        return f"{_HOST}:{self._client_ports[number]}"

    @property
    def pids(self) -> dict[int, int]:
        """The PID of each running member."""
        return {number: process.pid or 0 for number, process in self._processes.items()}

    def start(self, number: int) -> None:
        """Start a member on its existing files, without waiting."""
        place = _MemberConfig(
            number=number,
            directory=self._directory(number),
            credentials=self._credentials[number],
            bind=f"{_HOST}:{self.peer_ports[number]}",
            dial=self.dial,
            clients=self.address(number),
            options=self._options,
        )
        process = get_context("spawn").Process(
            target=_run, args=(self._service, place), daemon=True
        )
        process.start()
        self._processes[number] = process

    def kill(self, number: int) -> None:
        """Kill a member with SIGKILL."""
        process = self._processes.pop(number)
        process.kill()
        process.join()

    def close(self) -> None:
        """Kill all running members, and release their ports."""
        for number in tuple(self._processes):
            self.kill(number)
        for reservation in self._reservations:
            reservation.close()

    def _directory(self, number: int) -> Path:
        return self._root / f"member-{number}"


@contextmanager
def engines(
    root: Path, service: type[Service], *, size: int, options: Options | None = None
) -> Iterator[Engines]:
    """Start all members and yield the cluster."""
    made = Engines(root, service, size=size, options=options)
    try:
        for number in made.numbers:
            made.start(number)
        yield made
    finally:
        made.close()


def _reserve_port() -> socket.socket:
    """Return a bound socket that does not listen, so that a server can still use its port.

    Otherwise the kernel could give the port to another socket while the member is not running.
    """
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((_HOST, 0))
    return reservation


def free_ports(count: int) -> list[int]:
    """Return unused ports on 127.0.0.1."""
    with ExitStack() as probes:
        taken = [probes.enter_context(socket.socket()) for _ in range(count)]
        for probe in taken:
            probe.bind((_HOST, 0))
        return [probe.getsockname()[1] for probe in taken]


def _run(service: type[Service], config: _MemberConfig) -> None:
    sys.stdin.close()
    with config.directory.with_suffix(".log").open("ab") as log:
        for stream in (sys.stdout, sys.stderr):
            os.dup2(log.fileno(), stream.fileno())
    asyncio.run(_serve(service(), config))


async def _serve(service: Service, config: _MemberConfig) -> None:
    wire = PeerNetwork(
        member(config.number),
        config.credentials,
        # Agents announce their own address.
        PeerCallbacks(
            is_member=lambda *_: True, address=lambda number: config.dial.get(number, "")
        ),
        incarnation=1,
        address=config.dial[config.number],
    )
    engine = service.engine = RaftEngine(
        service,
        wire,
        open_store=partial(RaftStore.open, config.directory),
        random=SystemRandom().randrange,
        options=config.options,
    )
    await wire.listen(config.bind, engine)
    await engine.start()
    clients = grpc.aio.server()
    clients.add_generic_rpc_handlers((service,))
    clients.add_insecure_port(config.clients)
    await clients.start()
    await asyncio.Event().wait()
