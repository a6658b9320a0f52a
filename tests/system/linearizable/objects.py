"""Registers and counters over the bare Raft engine, without a daemon around it."""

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

CALL, STANDING = "/tests.Objects/Call", "/tests.Objects/Standing"
PATIENCE_SECONDS = 120
OPTIONS = Options(snapshot_entries=200)
"""So that members who come back are sent snapshots too."""


class _Command(msgspec.Struct, frozen=True, array_like=True):
    request_id: str
    key: str
    kind: str
    arguments: tuple[Any, ...] = ()


class Objects(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """A tests.support.raft.engines.Service: values by key, and the answer to each request."""

    engine: RaftEngine

    def __init__(self) -> None:
        self._values: dict[str, Any] = {}
        self._answers: dict[str, Any] = {}
        self._handlers = {
            CALL: grpc.unary_unary_rpc_method_handler(self._call),
            STANDING: grpc.unary_unary_rpc_method_handler(self._standing),
        }

    def apply(self, index: int, payload: bytes) -> object:
        """See StateMachine."""
        command = msgspec.msgpack.decode(payload, type=_Command)
        if command.request_id not in self._answers:
            self._answers[command.request_id] = self._carry_out(command)
        return self._answers[command.request_id]

    def _carry_out(self, command: _Command) -> object:
        held = self._values.get(command.key)
        match command.kind, command.arguments:
            case "write", (value,):
                self._values[command.key] = value
                return "done"
            case "swap", (old, new):
                if held == old:
                    self._values[command.key] = new
                return held == old
            case "add", (amount,):
                self._values[command.key] = (held or 0) + amount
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
        """Carry a command out, or read a value as of now."""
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

    async def _standing(self, _: bytes, __: Any) -> bytes:
        """Who leads, and up to where every member is known to have the log."""
        standing, following = self.engine.status(), self.engine.member_progress()
        matched = min((one.matched for one in following.values()), default=0)
        return msgspec.msgpack.encode((standing.leader, standing.commit, matched))


class Calls:
    """A Subject.

    :param addresses: of the members by name.
    """

    model: Model = Register()

    def __init__(self, addresses: Mapping[str, str], keys: Sequence[str]) -> None:
        self.keys = keys
        self._seen: dict[str, State] = {}
        self._channels = {name: _channel(address) for name, address in addresses.items()}

    def draw(self, rng: random.Random, key: str, mark: str) -> Hashable:
        """See Subject. Every value is written once."""
        value = rng.getrandbits(40)
        calls = (Read(), Write(value), Swap(self._seen.get(key), value), Add(1))
        return rng.choices(calls, weights=(4, 2, 2, 3))[0]

    def look(self) -> Hashable:
        """See Subject."""
        return Read()

    def repeatable(self, call: Hashable) -> bool:
        """See Subject."""
        return True

    async def attempt(self, member: str, key: str, call: Hashable, request_id: str) -> Hashable:
        """See Subject."""
        command = _command(request_id, key, call)
        ask = self._channels[member].unary_unary(CALL)
        try:
            reply = await ask(msgspec.msgpack.encode(command), timeout=ATTEMPT_SECONDS)
        except grpc.aio.AioRpcError as error:
            lost = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
            assert error.code() in lost, error
            return UNKNOWN
        answer: Hashable = msgspec.msgpack.decode(reply)
        if isinstance(call, Read):
            self._seen[key] = answer
        return answer

    async def close(self) -> None:
        """See Subject."""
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
    # A member that is back is found at once.
    options = (
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.max_reconnect_backoff_ms", 200),
    )
    return grpc.aio.insecure_channel(address, options=options)


class EngineCluster(FaultableCluster):
    """Engines that a test breaks, as tests.support.clusters.daemons.Cluster; an async context
    manager.
    """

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
        """Where clients reach each member."""
        return {name: self._engines.address(number) for name, number in self._numbers.items()}

    def pids(self) -> dict[str, int]:
        """See Breakable."""
        running = self._engines.pids
        return {name: running[one] for name, one in self._numbers.items() if one in running}

    async def kill_process(self, name: str) -> None:
        """See Breakable."""
        await asyncio.to_thread(self._engines.kill, self._numbers[name])

    async def start_member(self, name: str) -> None:
        """See Breakable. Returns at once: clients and `wait_converged` wait until it serves."""
        self._engines.start(self._numbers[name])

    async def leader(self) -> str:
        """See Breakable."""
        while True:
            for name in self.names:
                leader, _, _ = await self._standing(name)
                if self._numbers[name] == leader:
                    return name
            await asyncio.sleep(0.05)  # a member tells when it is asked

    async def wait_converged(self) -> None:
        """See Breakable."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            while True:
                _, commit, matched = await self._standing(await self.leader())
                if matched and matched >= commit:
                    return
                await asyncio.sleep(0.05)

    async def _standing(self, name: str) -> tuple[int, int, int]:
        """Leader, commit index, and what all members have; zeros where it does not answer."""
        found = (0, 0, 0)
        if self.is_running(name) and name not in self.frozen:
            async with _channel(self.addresses[name]) as channel:
                with suppress(grpc.aio.AioRpcError):
                    reply = await channel.unary_unary(STANDING)(b"", timeout=ATTEMPT_SECONDS)
                    found = msgspec.msgpack.decode(reply, type=tuple[int, int, int])
        return found
