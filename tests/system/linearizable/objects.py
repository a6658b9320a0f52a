"""Registers and counters on the Raft engine, without a daemon."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any, Self

import grpc
import msgspec

from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.options import Options
from blixard.model.errors import BlixardError, Code
from tests.support.clusters.faultable import FaultableCluster
from tests.support.consistency.linearizability import UNKNOWN, Model, State
from tests.support.consistency.models import Add, Read, Register, Swap, Write
from tests.support.network.partitions import Partitions
from tests.support.raft.engines import Engines
from tests.system.linearizable.workload import ATTEMPT_SECONDS

CALL, STATUS = "/tests.Objects/Call", "/tests.Objects/Standing"
TIMEOUT_SECONDS = 120
OPTIONS = Options(snapshot_entries=200)
"""A low snapshot threshold, so that restarted members also receive snapshots."""


class _Command(msgspec.Struct, frozen=True, array_like=True):
    request_id: str
    key: str
    kind: str
    arguments: tuple[Any, ...] = ()


class Objects(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """A tests.support.raft.engines.Service that stores values by key and each request's result."""

    engine: RaftEngine

    def __init__(self) -> None:
        self._values: dict[str, Any] = {}
        self._answers: dict[str, Any] = {}
        self._handlers = {
            CALL: grpc.unary_unary_rpc_method_handler(self._call),
            STATUS: grpc.unary_unary_rpc_method_handler(self._status),
        }

    def apply(self, index: int, payload: bytes) -> object:
        """See StateMachine."""
        command = msgspec.msgpack.decode(payload, type=_Command)
        if command.request_id not in self._answers:
            self._answers[command.request_id] = self._execute(command)
        return self._answers[command.request_id]

    def _execute(self, command: _Command) -> object:
        current = self._values.get(command.key)
        match command.kind, command.arguments:
            case "write", (value,):
                self._values[command.key] = value
                return "done"
            case "swap", (old, new):
                if current == old:
                    self._values[command.key] = new
                return current == old
            case "add", (amount,):
                self._values[command.key] = (current or 0) + amount
                return self._values[command.key]
        raise AssertionError(command)

    def snapshot(self) -> Iterator[bytes]:
        """See StateMachine."""
        return iter([msgspec.msgpack.encode((self._values, self._answers))])

    def decode(self, data: bytes) -> bytes:
        """See StateMachine."""
        return data

    def restore(self, data: bytes, index: int) -> None:
        """See StateMachine."""
        self._values, self._answers = msgspec.msgpack.decode(data)

    def service(self, details: Any) -> Any:
        """See GenericRpcHandler."""
        return self._handlers.get(details.method)

    async def _call(self, frame: bytes, context: Any) -> bytes:
        """Apply a command, or perform a linearizable read."""
        command = msgspec.msgpack.decode(frame, type=_Command)
        try:
            if command.kind == "read":
                answer = await self._read(command.key)
            else:
                answer = await self.engine.propose(frame)
        except BlixardError as error:
            assert error.code is Code.UNAVAILABLE, error
            await context.abort(grpc.StatusCode.UNAVAILABLE, error.message)
        return msgspec.msgpack.encode(answer)

    async def _read(self, key: str) -> object:
        await self.engine.read_index()
        return self._values.get(key)

    async def _status(self, _: bytes, __: Any) -> bytes:
        """Return the leader, the commit index and the lowest match index."""
        status, progress = self.engine.status(), self.engine.member_progress()
        matched = min((item.matched for item in progress.values()), default=0)
        return msgspec.msgpack.encode((status.leader, status.commit, matched))


class Calls:
    """A `Workload`.

    :param addresses: the address of each member, by name.
    """

    model: Model = Register()

    def __init__(self, addresses: Mapping[str, str], keys: Sequence[str]) -> None:
        self.keys = keys
        self._seen: dict[str, State] = {}
        self._channels = {name: _channel(address) for name, address in addresses.items()}

    def random_call(self, rng: random.Random, key: str, mark: str) -> Hashable:
        """See `Workload`. Every written value is unique."""
        value = rng.getrandbits(40)
        calls = (Read(), Write(value), Swap(self._seen.get(key), value), Add(1))
        return rng.choices(calls, weights=(4, 2, 2, 3))[0]

    def read_all(self) -> Hashable:
        """See `Workload`."""
        return Read()

    def repeatable(self, call: Hashable) -> bool:
        """See `Workload`."""
        return True

    async def attempt(self, member: str, key: str, call: Hashable, request_id: str) -> Hashable:
        """See `Workload`."""
        command = _command(request_id, key, call)
        rpc = self._channels[member].unary_unary(CALL)
        try:
            reply = await rpc(msgspec.msgpack.encode(command), timeout=ATTEMPT_SECONDS)
        except grpc.aio.AioRpcError as error:
            lost = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
            assert error.code() in lost, error
            return UNKNOWN
        answer: Hashable = msgspec.msgpack.decode(reply)
        if isinstance(call, Read):
            self._seen[key] = answer
        return answer

    async def close(self) -> None:
        """See `Workload`."""
        for channel in self._channels.values():
            await channel.close()


def _command(request_id: str, key: str, call: Hashable) -> _Command:
    match call:
        case Write(value):
            return _Command(request_id, key, "write", (value,))
        case Swap(old, new):
            return _Command(request_id, key, "swap", (old, new))
        case Add(amount):
            return _Command(request_id, key, "add", (amount,))
    return _Command(request_id, key, "read")


def _channel(address: str) -> Any:
    # Reconnect quickly to a restarted member.
    options = (
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.max_reconnect_backoff_ms", 200),
    )
    return grpc.aio.insecure_channel(address, options=options)


class EngineCluster(FaultableCluster):
    """A cluster of Raft engine processes with fault injection. Use as an async context manager."""

    def __init__(self, root: Path, *, size: int = 3, service: type[Objects] = Objects) -> None:
        super().__init__()
        self._engines = Engines(root, service, size=size, options=OPTIONS)
        self._numbers = {f"n{number}": number for number in self._engines.numbers}
        self.names = tuple(self._numbers)
        ports = self._engines.peer_ports
        self.network = Partitions(
            {name: ("127.0.0.1", ports[number]) for name, number in self._numbers.items()},
            self.pids,
        )
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(self.network)
            stack.callback(self._engines.close)
            for name, number in self._numbers.items():
                self._engines.dial[number] = self.network.address(name)
            await self.recover()
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_exc: object) -> None:
        await self._stack.aclose()

    @property
    def addresses(self) -> dict[str, str]:
        """The client address of each member."""
        return {name: self._engines.address(number) for name, number in self._numbers.items()}

    def pids(self) -> dict[str, int]:
        """See `FaultableCluster`."""
        running = self._engines.pids
        return {name: running[item] for name, item in self._numbers.items() if item in running}

    async def kill_process(self, name: str) -> None:
        """See `FaultableCluster`."""
        await asyncio.to_thread(self._engines.kill, self._numbers[name])

    async def start_member(self, name: str) -> None:
        """Start a member without waiting. Clients and `wait_converged` wait until it serves."""
        self._engines.start(self._numbers[name])

    async def leader(self) -> str:
        """See `FaultableCluster`."""
        while True:
            for name in self.names:
                leader, _, _ = await self._status(name)
                if self._numbers[name] == leader:
                    return name
            await asyncio.sleep(0.05)  # the status can only be polled

    async def wait_converged(self) -> None:
        """See `FaultableCluster`."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while True:
                _, commit, matched = await self._status(await self.leader())
                if matched and matched >= commit:
                    return
                await asyncio.sleep(0.05)

    async def _status(self, name: str) -> tuple[int, int, int]:
        """Return the leader, commit index and lowest match index, or zeros if there is no
        response.
        """
        found = (0, 0, 0)
        if self.is_running(name) and name not in self.frozen:
            async with _channel(self.addresses[name]) as channel:
                with suppress(grpc.aio.AioRpcError):
                    reply = await channel.unary_unary(STATUS)(b"", timeout=ATTEMPT_SECONDS)
                    found = msgspec.msgpack.decode(reply, type=tuple[int, int, int])
        return found
