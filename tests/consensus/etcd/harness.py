"""Nodes on one etcd, work for them, and the checks after it."""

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
from tests.consensus.contract.clusters import draw, joined
from tests.consensus.raft.state_machines import Recorder
from tests.support.tasks import start_task

A = ord("a")


class Follower(Recorder):
    """Remembers also at which entries it was given a snapshot."""

    def __init__(self) -> None:
        super().__init__()
        self.restored: list[int] = []

    def restore(self, data: bytes, index: int) -> None:
        super().restore(data, index)
        self.restored.append(index)


@dataclass(frozen=True)
class Node:
    """`fatal` has the reasons for which it halted."""

    name: str
    engine: EtcdEngine
    machine: Follower
    fatal: list[str]


def make(
    directory: Path,
    name: str,
    access: ClientConfig,
    *,
    founder: Callable[[], Identity] | None = None,
    configuration: Callable[[int], ConfState] = lambda _: ConfState(voters=(A, A + 1, A + 2)),
    **options: Any,
) -> Node:
    """A node that is not started, of the voters a, b and c by default."""
    machine, fatal = Follower(), list[str]()
    limits = Options(**{"lease_seconds": 2, **options})
    engine = EtcdEngine(
        joined(directory, name),
        machine,
        member=name,
        client_config=access,
        prefix=f"/test/{directory}",
        options=limits,
        bootstrap_identity=founder or partial(draw, name),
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


class Work:
    """Clients that propose one thing after the other at each node, until `end`.

    What became of one may stay unknown: where a node was so far behind that it took a snapshot.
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

    async def some(self, count: int = 30) -> None:
        """Wait until so many more are acknowledged."""
        wanted = len(self.acknowledged) + count
        while len(self.acknowledged) < wanted:
            for task in self._tasks:
                if task.done():
                    task.result()  # it has failed: say how
            await asyncio.sleep(0.01)

    async def end(self) -> None:
        """Let each client finish its last proposal."""
        self._ending = True
        await asyncio.gather(*self._tasks)


async def check(nodes: Sequence[Node], acknowledged: Sequence[tuple[int, bytes]]) -> None:
    """All nodes have one log; it has what was acknowledged where it was said to be, and nothing
    twice."""
    for node in nodes:
        await node.engine.read_index()
        assert node.machine.entries == nodes[0].machine.entries
        assert not node.fatal
    log = nodes[0].machine.entries
    assert len(set(log)) == len(log)
    assert all(log[index - 1] == payload for index, payload in acknowledged)


def lose_some_answers(node: Node, rng: random.Random) -> list[asyncio.Task[None]]:
    """A third of the node's transactions have no answer; some of these arrive only later, when the
    node has long tried again. Returns them, to be awaited."""
    connection = node.engine._client._connection
    real, late = connection.call, list[asyncio.Task[None]]()

    async def arrive_late(request: Any) -> None:
        await asyncio.sleep(rng.uniform(0, 0.2))  # an order of arrival, not a wait for something
        with suppress(EtcdError):
            await real("KV/Txn", request)

    async def call(method: str, request: Any, **rest: Any) -> Any:
        fate = rng.choice(["arrives", "arrives", "arrives", "arrives", "no answer", "late"])
        if method != "KV/Txn" or fate == "arrives":
            return await real(method, request, **rest)
        if fate == "late":
            late.append(start_task(arrive_late(request)))
        else:
            await real(method, request, **rest)
        raise UncertainOutcome("planted: the answer was lost")

    connection.call = call  # type: ignore[method-assign]
    return late
