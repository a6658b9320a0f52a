"""Runs three-member Blixard and etcd clusters on loopback, behind a common client interface."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Protocol
from urllib.parse import urlsplit

import grpc
import msgspec

from bench.consensus import etcd_requests
from bench.consensus.kv_service import KEY_BYTES, LEADS, OPTIONS, PUT, PUT_MANY, Table
from bench.report import CannotMeasure
from tests.support.clusters.etcd import Etcd, etcd
from tests.support.raft.engines import Engines, engines

SIZE = 3
BATCHES = 4
"""The maximum number of concurrent batched calls."""

Put = Callable[[Sequence[bytes]], Awaitable[object]]
"""Writes values under new keys, and returns when all are committed and applied."""


class BenchCluster(Protocol):
    """A cluster whose members have `numbers`."""

    numbers: Sequence[int]

    async def leader(self) -> int:
        """Wait for a leader and return its number."""
        ...

    def address(self, number: int) -> str:
        """Return a member's client address."""
        ...

    def pid(self, number: int) -> int:
        """Return the PID of a running member."""
        ...

    def kill(self, number: int) -> None:
        """Kill a member with SIGKILL."""
        ...

    def start(self, number: int) -> None:
        """Restart a killed member, without waiting."""
        ...

    def put(self, channel: grpc.aio.Channel) -> Put:
        """Return a Put that writes a single value."""
        ...

    def put_many(self, channel: grpc.aio.Channel) -> Put:
        """Return a Put that writes many values in one call."""
        ...


class BlixardCluster:
    """The daemon's Raft engine and transport, with a key-value table."""

    def __init__(self, running: Engines) -> None:
        self._engines = running
        self.numbers = running.numbers
        self.address = running.address
        self.kill = running.kill
        self.start = running.start

    def pid(self, number: int) -> int:
        """See Side."""
        return self._engines.pids[number]

    async def leader(self) -> int:
        """See Side."""
        while True:
            for number in self._engines.pids:
                async with grpc.aio.insecure_channel(self.address(number)) as channel:
                    try:
                        if await channel.unary_unary(LEADS)(b""):
                            return number
                    except grpc.aio.AioRpcError:
                        pass  # the member has not started yet
            await asyncio.sleep(0.02)

    def put(self, channel: grpc.aio.Channel) -> Put:
        """See Side."""
        method = channel.unary_unary(PUT)
        return lambda values: method(_key() + values[0])

    def put_many(self, channel: grpc.aio.Channel) -> Put:
        """See Side."""
        # A stream replies in order, so each concurrent call needs its own stream.
        idle = [channel.stream_stream(PUT_MANY)() for _ in range(BATCHES)]

        async def put(values: Sequence[bytes]) -> object:
            stream = idle.pop()
            await stream.write(msgspec.msgpack.encode([_key() + value for value in values]))
            reply = await stream.read()
            assert reply == b"", "the stream has ended"
            idle.append(stream)
            return reply

        return put


class EtcdCluster:
    """The etcd cluster."""

    def __init__(self, running: Etcd) -> None:
        self._etcd = running
        self.numbers = range(len(running.endpoints))
        self.kill = running.kill
        self.start = running.start

    async def leader(self) -> int:
        """See Side."""
        while True:
            output = await asyncio.to_thread(
                self._etcd.ctl, "endpoint", "status", "--write-out=json"
            )
            for status in json.loads(output):
                if status["Status"].get("leader") == status["Status"]["header"]["member_id"]:
                    return self._etcd.endpoints.index(status["Endpoint"])

    def pid(self, number: int) -> int:
        """See Side."""
        return self._etcd.pids[number]

    def address(self, number: int) -> str:
        """See Side."""
        return urlsplit(self._etcd.endpoints[number]).netloc

    def put(self, channel: grpc.aio.Channel) -> Put:
        """See Side."""
        method = channel.unary_unary(etcd_requests.PUT)
        return lambda values: method(etcd_requests.put(_key(), values[0]))

    def put_many(self, channel: grpc.aio.Channel) -> Put:
        """See Side."""
        method = channel.unary_unary(etcd_requests.TRANSACTION)
        return lambda values: method(
            etcd_requests.transaction(etcd_requests.put(_key(), value) for value in values)
        )


@contextmanager
def both_clusters() -> Iterator[tuple[Mapping[str, BenchCluster], str]]:
    """Run both clusters on the same disk. Yield the clusters by name, and etcd's version.

    :raises CannotMeasure: if etcd is not installed.
    """
    if shutil.which("etcd") is None or shutil.which("etcdctl") is None:
        raise CannotMeasure("there is no etcd: install etcd-server and etcd-client")
    with ExitStack() as stack:
        directory = tempfile.TemporaryDirectory(prefix="bench-", dir="/var/tmp")
        root = Path(stack.enter_context(directory))
        blixard = stack.enter_context(engines(root, Table, size=SIZE, options=OPTIONS))
        baseline = stack.enter_context(etcd(root, members=SIZE))
        version = baseline.ctl("version").splitlines()[0].split()[-1]
        yield {"raft": BlixardCluster(blixard), "etcd": EtcdCluster(baseline)}, version


def _key() -> bytes:
    return os.urandom(KEY_BYTES)
