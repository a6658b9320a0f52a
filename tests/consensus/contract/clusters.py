"""Clusters of each consensus engine that the contract tests run against.

To add an engine, subclass `Cluster` and add an entry to `conftest.FACTORIES`.
"""

from __future__ import annotations

import random
import sys
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.consensus.core.messages import ConfState
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.directory import create
from blixard.consensus.etcd.engine import EtcdEngine
from blixard.consensus.etcd.options import BATCH_BYTES_MAX, Options
from blixard.consensus.ports import Consensus, StateMachine
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap
from blixard.consensus.storage.raft.identity import Identity, read_identity
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.consensus.storage.raft.store import RaftStore
from blixard.consensus.storage.record import PAYLOAD_BYTES_MAX
from tests.consensus.raft.cluster import QUICK
from tests.consensus.raft.network import Wire, Wires
from tests.consensus.raft.state_machines import Recorder


@dataclass(frozen=True)
class Member:
    """A running engine and its state machine."""

    engine: Consensus
    machine: Recorder

    async def wait_for_entries(self, count: int) -> None:
        """Wait until `count` commands are applied."""
        async for _ in self.engine.watch():
            if len(self.machine.entries) >= count:
                return


class Cluster(ABC):
    """Members by name. Their data persists when their engines stop."""

    names: tuple[str, ...]
    payload_bytes_max: int

    @abstractmethod
    def engine(
        self, name: str, machine: StateMachine, on_fatal: Callable[[str], None]
    ) -> Consensus:
        """Return a new, unstarted engine on the member's data."""

    @abstractmethod
    def writer(self, name: str) -> Sequence[str]:
        """Return the command that runs the member in a `writer` process."""

    @asynccontextmanager
    async def running(
        self,
        *names: str,
        machine: Callable[[], Recorder] = Recorder,
        fatal: list[str] | None = None,
    ) -> AsyncIterator[list[Member]]:
        """Run the named members, or all members by default.

        Fatal errors are collected in ``fatal`` if it is given, and otherwise fail the test.
        """
        reasons: list[str] = [] if fatal is None else fatal
        async with AsyncExitStack() as stack:
            members = []
            for name in names or self.names:
                follower = machine()
                members.append(Member(self.engine(name, follower, reasons.append), follower))
            for member in members:
                await member.engine.start()
                stack.push_async_callback(member.engine.stop)
            yield members
        assert fatal is not None or not reasons


class Raft(Cluster):
    """Voters of the embedded Raft engine, connected by an in-process network."""

    payload_bytes_max = PAYLOAD_BYTES_MAX

    def __init__(self, directory: Path, names: Sequence[str] = ("a", "b", "c")) -> None:
        self.names = tuple(names)
        self.directory = directory
        self._wires = Wires()
        self._numbers = {name: number for number, name in enumerate(names, start=1)}

    def engine(
        self, name: str, machine: StateMachine, on_fatal: Callable[[str], None]
    ) -> Consensus:
        number = self._numbers[name]

        def open_store() -> RaftStore:
            store = self._open(number)
            self._wires.inboxes[number] = engine  # only once the directory is locked
            return store

        engine = RaftEngine(
            machine,
            Wire(self._wires, number),
            open_store=open_store,
            random=random.Random(number).randrange,
            name_of=lambda number: self.names[number - 1],
            options=QUICK,
            on_fatal=on_fatal,
        )
        return engine

    def _open(self, number: int) -> RaftStore:
        directory = self.directory / str(number)
        if state_of(directory) is DirectoryState.EMPTY:
            identity = Identity(cluster_id="c", node_id=number, incarnation=1)
            voters = tuple(self._numbers.values())
            create_for_bootstrap(directory, identity, ConfState(voters=voters), ())
        return RaftStore.open(directory)

    def writer(self, name: str) -> Sequence[str]:
        return _writer("raft", name, str(self.directory), *self.names)


class OnEtcd(Cluster):
    """Three nodes that share a prefix of one etcd."""

    names = ("a", "b", "c")
    payload_bytes_max = BATCH_BYTES_MAX

    def __init__(
        self, directory: Path, endpoints: Sequence[str], prefix: str, **options: float
    ) -> None:
        self.directory = directory
        self.access = ClientConfig(endpoints=tuple(endpoints))
        self.prefix = prefix
        self.options = Options(**{"lease_seconds": 5, **options})  # type: ignore[arg-type]

    def engine(
        self, name: str, machine: StateMachine, on_fatal: Callable[[str], None]
    ) -> Consensus:
        return EtcdEngine(
            member_directory(self.directory, name),
            machine,
            member=name,
            client_config=self.access,
            prefix=self.prefix,
            options=self.options,
            bootstrap_identity=partial(
                identity_of, name
            ),  # the first node to start bootstraps the log
            configuration=lambda _: ConfState(voters=tuple(map(ord, self.names))),
            name_of=chr,
            on_fatal=on_fatal,
        )

    def writer(self, name: str) -> Sequence[str]:
        return _writer("etcd", name, str(self.directory), self.prefix, *self.access.endpoints)


def identity_of(name: str) -> Identity:
    """Return the identity of a member of the test cluster."""
    return Identity(cluster_id="c", node_id=ord(name[0]), incarnation=1)


def member_directory(root: Path, name: str) -> Path:
    """Return a member's data directory, creating it if necessary."""
    directory = root / name
    if read_identity(directory) is None:
        create(directory, identity_of(name))
    return directory


def _writer(*arguments: str) -> Sequence[str]:
    return [sys.executable, "-m", "tests.consensus.contract.writer", *arguments]


def attach(kind: str, directory: str, *rest: str) -> Cluster:
    """Rebuild the cluster from the arguments that `Cluster.writer` produced."""
    if kind == "raft":
        return Raft(Path(directory), rest)
    prefix, *endpoints = rest
    return OnEtcd(Path(directory), endpoints, prefix)
