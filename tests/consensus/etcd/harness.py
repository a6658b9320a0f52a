"""Nodes that share an etcd, a workload for them, and consistency checks."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from blixard.consensus.core.messages import ConfState
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.engine import EtcdEngine
from blixard.consensus.etcd.errors import EtcdError, UncertainOutcome
from blixard.consensus.etcd.options import Options
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.storage.raft.identity import Identity
from tests.consensus.contract.clusters import identity_of, member_directory
from tests.consensus.raft.state_machines import Recorder
from tests.support.tasks import start_task

A = ord("a")


class Follower(Recorder):
    """Also records the index of each restored snapshot."""

    def __init__(self) -> None:
        super().__init__()
        self.restored: list[int] = []

    def restore(self, data: bytes, index: int) -> None:
        super().restore(data, index)
        self.restored.append(index)


@dataclass(frozen=True)
class Node:
    """A node under test. `fatal` collects the reasons for which it halted."""

    name: str
    engine: EtcdEngine
    machine: Follower
    fatal: list[str]


def make(
    directory: Path,
    name: str,
    access: ClientConfig,
    *,
    bootstrap_identity: Callable[[], Identity] | None = None,
    configuration: Callable[[int], ConfState] = lambda _: ConfState(voters=(A, A + 1, A + 2)),
    **options: Any,
) -> Node:
    """Return an unstarted node. The default voters are a, b and c."""
    machine, fatal = Follower(), list[str]()
    limits = Options(**{"lease_seconds": 2, **options})
    engine = EtcdEngine(
        member_directory(directory, name),
        machine,
        member=name,
        client_config=access,
        prefix=f"/test/{directory}",
        options=limits,
        bootstrap_identity=bootstrap_identity or partial(identity_of, name),
        configuration=configuration,
        on_fatal=fatal.append,
    )
    return Node(name, engine, machine, fatal)


@asynccontextmanager
async def running(*nodes: Node) -> AsyncIterator[None]:
    """Start the nodes, and stop them at the end."""
    async with AsyncExitStack() as stack:
        for node in nodes:
            await node.engine.start()
            stack.push_async_callback(node.engine.stop)
        yield


class Workload:
    """Clients that propose commands sequentially on each node until `end` is called.

    A proposal's outcome can stay unknown if its node fell behind and restored a snapshot.
    """

    def __init__(self, nodes: Sequence[Node], clients: int = 3) -> None:
        self._ending = False
        self.acknowledged: list[tuple[int, bytes]] = []
        self._tasks = [
            start_task(self._client(node, number)) for node in nodes for number in range(clients)
        ]

    async def _client(self, node: Node, client: int) -> None:
        number = 0
        while not self._ending:
            payload = f"{node.name}{client}-{number}".encode()
            number += 1
            try:
                result = await node.engine.propose(payload)
            except OutcomeUnknown:
                continue
            assert isinstance(result, tuple)
            self.acknowledged.append(result)

    async def wait_for_acks(self, count: int = 30) -> None:
        """Wait until `count` more proposals are acknowledged."""
        wanted = len(self.acknowledged) + count
        while len(self.acknowledged) < wanted:
            for task in self._tasks:
                if task.done():
                    task.result()  # raise the client's exception
            await asyncio.sleep(0.01)

    async def end(self) -> None:
        """Let each client finish its last proposal."""
        self._ending = True
        await asyncio.gather(*self._tasks)


async def check(nodes: Sequence[Node], acknowledged: Sequence[tuple[int, bytes]]) -> None:
    """Check that all nodes have the same log, with each acknowledged command at its reported index
    and no duplicates.
    """
    for node in nodes:
        await node.engine.read_index()
        assert node.machine.entries == nodes[0].machine.entries
        assert not node.fatal
    log = nodes[0].machine.entries
    assert len(set(log)) == len(log)
    assert all(log[index - 1] == payload for index, payload in acknowledged)


def drop_some_responses(node: Node, rng: random.Random) -> list[asyncio.Task[None]]:
    """Drop the responses to a third of the node's transactions.

    Some of those transactions reach etcd only after the node has retried. Returns the tasks that
    deliver them, which the caller must await.
    """
    connection = node.engine._client._connection
    real, late = connection.call, list[asyncio.Task[None]]()

    async def arrive_late(request: Any) -> None:
        await asyncio.sleep(rng.uniform(0, 0.2))  # randomizes the order of arrival
        with suppress(EtcdError):
            await real("KV/Txn", request)

    async def call(method: str, request: Any, **rest: Any) -> Any:
        outcome = rng.choice(["arrives", "arrives", "arrives", "arrives", "no answer", "late"])
        if method != "KV/Txn" or outcome == "arrives":
            return await real(method, request, **rest)
        if outcome == "late":
            late.append(start_task(arrive_late(request)))
        else:
            await real(method, request, **rest)
        raise UncertainOutcome("planted: the answer was lost")

    connection.call = call  # type: ignore[method-assign]
    return late
