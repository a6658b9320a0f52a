"""Runs a QUIC bulk transfer between two processes, with Blixard's engine or aioquic's layer."""

from __future__ import annotations

import asyncio
import multiprocessing
import time
from collections.abc import Callable
from dataclasses import dataclass
from multiprocessing.connection import Connection as Pipe
from typing import Any

from aioquic.asyncio import QuicConnectionProtocol, connect, serve
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509 import load_pem_x509_certificate

from bench.report import CannotMeasure
from blixard.security.pki import NodeCredentials
from blixard.transport.quic.engine import QuicEngine, Settings
from blixard.transport.quic.ports import Connection, PeerAddress, Reader, Stream
from tests.support.network.udp_relay import LinkConditions, UdpRelay
from tests.support.security.member_certificates import Authority, member

ALPN = "blixard/bench/1"
BLOCK = bytes(256 * 1024)
TIMEOUT_SECONDS = 120.0
_processes = multiprocessing.get_context("spawn")


@dataclass(frozen=True, kw_only=True)
class Transfer:
    """The parameters of a transfer.

    :param congestion: the congestion control of each flow. All flows start together on one path.
    :param path: the simulated network path, or None for plain loopback.
    """

    size: int
    congestion: tuple[str, ...] = ("bbr",)
    stock: bool = False
    paced: bool = True
    datagram_bytes: int = 1452
    path: LinkConditions | None = None


@dataclass(frozen=True)
class Outcome:
    """The measurements of a transfer.

    :param rates: the rate of each flow, in MB/s.
    :param shares: each flow's share of the bytes received when the first flow ended.
    """

    rates: tuple[float, ...]
    shares: tuple[float, ...]
    send_cpu_seconds_per_gb: float
    receive_cpu_seconds_per_gb: float

    @property
    def cpu_seconds_per_gb(self) -> float:
        """The sum for both sides."""
        return self.send_cpu_seconds_per_gb + self.receive_cpu_seconds_per_gb


def measure(transfer: Transfer) -> Outcome:
    """Run one transfer.

    :raises CannotMeasure: if the transfer times out.
    """
    ca = Authority()
    results_pipe, back = _processes.Pipe()
    receiver = _processes.Process(
        target=_run, args=(_receive, transfer, ca.issue(member(1)), back), daemon=True
    )
    receiver.start()
    relay = None
    try:
        port = _receive_result(results_pipe)
        if transfer.path is not None:
            front, behind = _processes.Pipe()
            relay = _processes.Process(
                target=_run, args=(_relay, transfer, port, behind), daemon=True
            )
            relay.start()
            port = _receive_result(front)
        near, far = _processes.Pipe()
        sender = _processes.Process(
            target=_run, args=(_send, transfer, ca.issue(member(2)), far), daemon=True
        )
        sender.start()
        try:
            near.send(port)
            rates, sent = _receive_result(near)
            received, arrived = _receive_result(results_pipe)
        finally:
            sender.kill()
    finally:
        receiver.kill()
        if relay is not None:
            relay.kill()
    gigabytes = transfer.size * len(transfer.congestion) / 1e9
    shares = tuple(count / sum(arrived) for count in arrived)
    return Outcome(tuple(rates), shares, sent / gigabytes, received / gigabytes)


def _receive_result(pipe: Pipe) -> Any:
    if not pipe.poll(TIMEOUT_SECONDS):
        raise CannotMeasure(f"a transfer over QUIC took longer than {TIMEOUT_SECONDS:.0f} s")
    return pipe.recv()


def _run(work: Callable[..., Any], *arguments: Any) -> None:
    asyncio.run(work(*arguments))


class _Sink:
    """Reads a stream to its end and acknowledges it. The first byte is the flow's number."""

    def __init__(self, stream: Stream, counts: list[int], done: Callable[[], None]) -> None:
        self._stream, self._counts, self._done = stream, counts, done
        self._flow: int | None = None

    def on_data(self, data: bytes, end: bool) -> None:
        if self._flow is None:
            self._flow = data[0]
        self._counts[self._flow] += len(data)
        self._stream.consumed(len(data))
        if end:
            self._stream.write(b"thanks", end=True)
            self._done()

    def on_writable(self) -> None:
        pass

    def on_reset(self, code: int) -> None:
        raise CannotMeasure(f"a stream failed with code {code}")


class _Source:
    """Waits for the end of the receiver's acknowledgement."""

    def __init__(self) -> None:
        self.can_write, self.acknowledged = asyncio.Event(), asyncio.Event()

    def on_data(self, data: bytes, end: bool) -> None:
        if end:
            self.acknowledged.set()

    def on_writable(self) -> None:
        self.can_write.set()

    def on_reset(self, code: int) -> None:
        raise CannotMeasure(f"a stream failed with code {code}")


async def _receive(transfer: Transfer, credentials: NodeCredentials, pipe: Pipe) -> None:
    left = len(transfer.congestion)
    done = asyncio.Event()
    counts = [0] * left
    at_first_end: list[int] = []

    def on_flow_done() -> None:
        nonlocal left
        left -= 1
        at_first_end.extend(() if at_first_end else counts)
        if not left:
            done.set()

    if transfer.stock:
        await _serve_stock(transfer, credentials, pipe, on_flow_done)
    else:

        def accept(_: Connection) -> Callable[[Stream], Reader]:
            return lambda stream: _Sink(stream, counts, on_flow_done)

        engine = QuicEngine(credentials, settings=_settings(transfer, "bbr"))
        pipe.send(await engine.listen("127.0.0.1", 0, alpns=[ALPN], accept=accept))
    before = time.process_time()
    await done.wait()
    pipe.send((time.process_time() - before, at_first_end if any(at_first_end) else [1]))
    await asyncio.sleep(
        TIMEOUT_SECONDS
    )  # keep sending the last packets until the process is killed


async def _send(transfer: Transfer, credentials: NodeCredentials, pipe: Pipe) -> None:
    port = pipe.recv()
    send = _send_stock if transfer.stock else _send_blixard
    before = time.process_time()
    rates = await asyncio.gather(
        *(send(transfer, credentials, port, flow) for flow in range(len(transfer.congestion)))
    )
    pipe.send((rates, time.process_time() - before))
    await asyncio.sleep(TIMEOUT_SECONDS)


async def _send_blixard(
    transfer: Transfer, credentials: NodeCredentials, port: int, flow: int
) -> float:
    engine = QuicEngine(credentials, settings=_settings(transfer, transfer.congestion[flow]))
    connection: Any = await engine.connect(
        PeerAddress("127.0.0.1", port), alpn=ALPN, server_name=member(1).host
    )
    if not transfer.paced:
        _disable_pacing(connection._core)
    source = _Source()
    stream = connection.open(source)
    began, left = time.perf_counter(), transfer.size - 1
    stream.write(bytes([flow]))
    while left:
        block = BLOCK[:left]
        left -= len(block)
        source.can_write.clear()
        if not stream.write(block, end=not left):
            await source.can_write.wait()
    await source.acknowledged.wait()
    return transfer.size / (time.perf_counter() - began) / 1e6


async def _send_stock(
    transfer: Transfer, credentials: NodeCredentials, port: int, flow: int
) -> float:
    configuration = _stock_configuration(transfer, credentials, is_client=True)
    configuration.congestion_control_algorithm = transfer.congestion[flow]
    async with connect("127.0.0.1", port, configuration=configuration) as client:
        if not transfer.paced:
            _disable_pacing(client._quic)
        reader, writer = await client.create_stream()
        began = time.perf_counter()
        for at in range(0, transfer.size, len(BLOCK)):
            writer.write(BLOCK[: transfer.size - at])
            await asyncio.sleep(0)
        writer.write_eof()
        await reader.read()
        return transfer.size / (time.perf_counter() - began) / 1e6


async def _serve_stock(
    transfer: Transfer, credentials: NodeCredentials, pipe: Pipe, done: Callable[[], None]
) -> None:
    async def sink(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while await reader.read(len(BLOCK)):
            pass
        writer.write(b"thanks")
        writer.write_eof()
        done()

    tasks = set()

    def on_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        tasks.add(asyncio.get_running_loop().create_task(sink(reader, writer)))

    server = await serve(
        "127.0.0.1",
        0,
        configuration=_stock_configuration(transfer, credentials, is_client=False),
        create_protocol=QuicConnectionProtocol,
        stream_handler=on_stream,
    )
    assert server._transport is not None
    pipe.send(server._transport.get_extra_info("sockname")[1])


def _stock_configuration(
    transfer: Transfer, credentials: NodeCredentials, *, is_client: bool
) -> QuicConfiguration:
    return QuicConfiguration(
        is_client=is_client,
        alpn_protocols=[ALPN],
        max_datagram_size=transfer.datagram_bytes,
        certificate=load_pem_x509_certificate(credentials.cert_pem),
        private_key=load_pem_private_key(credentials.key_pem, password=None),
        cadata=credentials.ca_cert_pem,
        server_name=member(1).host,
    )


def _settings(transfer: Transfer, congestion: str) -> Settings:
    return Settings(datagram_bytes=transfer.datagram_bytes, congestion=congestion)


def _disable_pacing(connection: QuicConnection) -> None:
    pacer: Any = connection._loss._pacer
    pacer.next_send_time = lambda now: None


async def _relay(transfer: Transfer, port: int, pipe: Pipe) -> None:
    async with UdpRelay(port, transfer.path) as relay:
        pipe.send(relay.port)
        await asyncio.sleep(10 * TIMEOUT_SECONDS)
