"""Distributes one file to several hosts with Blixard's image movers, BitTorrent or HTTP."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Literal

from bench.images.network_namespaces import NetHost, Regions
from bench.images.torrents import make_torrent
from bench.report import CannotMeasure
from blixard.aiokit.tasks import spawn
from blixard.images.blobs.stored import StoredImage
from blixard.images.mover import process
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Carrier
from tests.support.images.movers import MoverHost

TIMEOUT_SECONDS = 560.0
PORT = 6881

Fault = Literal["", "frozen", "killed", "cut"]

Command = Callable[[Path, Path, Path], list[str]]
"""Builds a command from a torrent, the download directory, and a file to create on completion."""


@dataclass(frozen=True)
class Outcome:
    """The seconds that each receiver took, and the bytes that were sent.

    `sent_bytes` counts the origin's link, or the link between the regions if there are two.

    A receiver on a slower link, which is always the last receiver, is not waited for.
    """

    seconds: tuple[float, ...]
    sent_bytes: int


class NamespacedHost(MoverHost):
    """A node whose mover runs in its own network namespace."""

    def __init__(self, root: Path, number: int, others: dict[str, MoverHost], net: NetHost) -> None:
        super().__init__(root, number, others)
        self.net = net
        self.address = net.address

    async def _start(self) -> process.MoverProcess:
        # Switching the event loop's thread is safe: nothing else in it needs the network.
        with self.net.enter_namespace():
            return await super()._start()

    async def open_forwarded(self, peer: str, sha256: str) -> tuple[socket.socket, Carrier]:
        """Refuse the fallback through the daemons, which would bypass the shaped links.

        :raises BlixardError: always.
        """
        raise BlixardError(Code.UNAVAILABLE, f"{peer} is reachable only over the shaped link")

    def inject_fault(self, fault: Fault) -> None:
        """Inject a fault."""
        if fault == "cut":
            self.net.cut()
        else:
            signals = {"frozen": signal.SIGSTOP, "killed": signal.SIGKILL}
            os.kill(self.started[-1].pid, signals[fault])

    def thaw(self) -> None:
        """Resume the frozen mover."""
        os.kill(self.started[-1].pid, signal.SIGCONT)


def blixard(
    nets: Sequence[NetHost],
    root: Path,
    file: Path,
    delays: Sequence[float],
    *,
    fault: Fault = "",
    after: float = 0.0,
    regions: Regions | None = None,
) -> Outcome:
    """Distribute with image movers, using mutual TLS, verification and sync to disk.

    :param fault: the fault injected into the last receiver after `after` seconds. That receiver is
        not waited for.
    """
    return asyncio.run(_blixard(nets, root, file, delays, fault, after, regions))


async def _blixard(
    nets: Sequence[NetHost],
    root: Path,
    file: Path,
    delays: Sequence[float],
    fault: Fault,
    after: float,
    regions: Regions | None,
) -> Outcome:
    known: dict[str, MoverHost] = {}
    nodes = [NamespacedHost(root, number, known, net) for number, net in enumerate(nets, 1)]
    origin, *receivers = nodes
    for node in nodes:
        await node.store.open()
    with file.open("rb") as opened:
        image = await origin.store.import_fd(opened.fileno())
    try:
        # Transfer a small image first, so that the movers are running, as in a busy daemon.
        small = await origin.import_image(os.urandom(1 << 20))
        await asyncio.gather(*(node.fetch(small, origin.peer.name) for node in receivers))
        # Movers lower their priority in favor of guests. Undo that, because the other programs do
        # not.
        os.setpriority(os.PRIO_PGRP, 0, os.nice(0))
        sent_bytes = origin.net.sent_bytes if regions is None else regions.crossed_bytes
        far = {node.peer.name for node in nodes if regions and node.net in regions.far}
        before = sent_bytes()
        fetching = [
            spawn(
                _time_fetch(node, image, origin, receivers, delay, far),
                name="fetch",
                on_failure=lambda _: None,  # gather reports the failure
            )
            for node, delay in zip(receivers, delays, strict=True)
        ]
        counted = _receiver_count(nets) - bool(fault)
        waiting = asyncio.gather(*fetching[:counted])
        if fault:
            await asyncio.sleep(after)
            receivers[-1].inject_fault(fault)
        seconds = await waiting
        for slow in fetching[counted:]:
            slow.cancel()
        return Outcome(tuple(seconds), sent_bytes() - before)
    except BlixardError as error:
        raise CannotMeasure(str(error)) from error
    finally:
        if fault == "frozen":
            receivers[-1].thaw()
        await asyncio.gather(*(node.mover.close() for node in nodes))


async def _time_fetch(
    node: MoverHost,
    image: StoredImage,
    origin: MoverHost,
    receivers: Sequence[MoverHost],
    delay: float,
    far: set[str],
) -> float:
    await asyncio.sleep(delay)
    peers = [peer.peer.name for peer in (origin, *receivers) if peer is not node]
    near = tuple(peer for peer in peers if (peer in far) == (node.peer.name in far))
    order = FetchOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        manifest_digest=image.manifest_digest,
        holders=(origin.peer.name,),
        others=tuple(receiver.peer.name for receiver in receivers),
        near=near,
        distant=tuple(peer for peer in peers if peer not in near),
    )
    begun = time.monotonic()
    async for _ in node.mover.fetch(order):
        pass
    return time.monotonic() - begun


def _receiver_count(nets: Sequence[NetHost]) -> int:
    """Return the number of receivers to wait for."""
    return sum(net.mbit == nets[0].mbit for net in nets[1:])


def libtorrent(
    nets: Sequence[NetHost],
    root: Path,
    file: Path,
    delays: Sequence[float],
    *,
    regions: Regions | None = None,
) -> Outcome:
    """Distribute with libtorrent's defaults."""
    if find_spec("libtorrent") is None:
        raise CannotMeasure("libtorrent is not installed")

    def command(torrent: Path, directory: Path, done: Path) -> list[str]:
        return [
            sys.executable,
            "-m",
            "bench.images.torrent_peer",
            str(torrent),
            str(directory),
            str(done),
        ]

    return _torrent(nets, root, file, delays, command, regions)


def aria2(nets: Sequence[NetHost], root: Path, file: Path, delays: Sequence[float]) -> Outcome:
    """Distribute with aria2's BitTorrent defaults."""
    if shutil.which("aria2c") is None:
        raise CannotMeasure("aria2 is not installed")

    def command(torrent: Path, directory: Path, done: Path) -> list[str]:
        hook = done.with_suffix(".sh")
        hook.write_text(f"#!/bin/sh\ntouch {done}\n")
        hook.chmod(0o700)
        return [
            "aria2c", "--quiet", f"--dir={directory}", f"--listen-port={PORT}",
            "--enable-dht=false", "--check-integrity=true", "--seed-ratio=0",
            "--file-allocation=none", "--no-conf=true",
            f"--on-bt-download-complete={hook}", str(torrent),
        ]  # fmt: skip

    return _torrent(nets, root, file, delays, command)


def _torrent(
    nets: Sequence[NetHost],
    root: Path,
    file: Path,
    delays: Sequence[float],
    command: Command,
    regions: Regions | None = None,
) -> Outcome:
    torrent = root / "file.torrent"
    torrent.write_bytes(make_torrent(file, f"http://{nets[0].address}:8000/announce"))
    peers = [f"{net.address}:{PORT}" for net in nets]
    with _background_process(
        nets[0].command(sys.executable, "-m", "bench.images.torrents", *peers)
    ):
        directories = [file.parent, *(root / f"peer{at}" for at in range(1, len(nets)))]
        marks = [root / f"done{at}" for at in range(len(nets))]
        commands = [
            net.command(*command(torrent, directory, done))
            for net, directory, done in zip(nets, directories, marks, strict=True)
        ]
        with _background_process(commands[0]):
            _wait_for_file(marks[0])  # the seeder has verified its file
            sent_bytes = nets[0].sent_bytes if regions is None else regions.crossed_bytes
            before = sent_bytes()
            seconds = _time_commands(commands[1:], marks[1:], delays, _receiver_count(nets))
            return Outcome(seconds, sent_bytes() - before)


def http(nets: Sequence[NetHost], root: Path, file: Path, delays: Sequence[float]) -> Outcome:
    """Distribute from a single HTTP server."""
    serve = [sys.executable, "-m", "http.server", "--directory", str(file.parent), "8000"]
    url = f"http://{nets[0].address}:8000/{file.name}"
    marks = [root / f"done{at}" for at in range(1, len(nets))]
    script = (
        'curl -sS --retry 9 --retry-connrefused --retry-delay 1 -o "$1.part" "$2" && touch "$1"'
    )
    commands = [
        net.command("sh", "-c", script, "sh", str(done), url)
        for net, done in zip(nets[1:], marks, strict=True)
    ]
    with _background_process(nets[0].command(*serve)):
        time.sleep(1)
        before = nets[0].sent_bytes()
        seconds = _time_commands(commands, marks, delays, _receiver_count(nets))
        return Outcome(seconds, nets[0].sent_bytes() - before)


def _time_commands(
    commands: Sequence[list[str]],
    marks: Sequence[Path],
    delays: Sequence[float],
    receiver_count: int,
) -> tuple[float, ...]:
    """Start each command after its delay.

    Return how long the first `receiver_count` commands took to create their marker files.
    """
    begun = time.monotonic()
    took: dict[int, float] = {}
    with ExitStack() as running:
        started = 0
        while len(took) < receiver_count:
            now = time.monotonic() - begun
            if now > TIMEOUT_SECONDS:
                raise CannotMeasure(f"{commands[0]} took longer than {TIMEOUT_SECONDS:.0f} s")
            while started < len(commands) and delays[started] <= now:
                running.enter_context(_background_process(commands[started]))
                started += 1
            for at, mark in enumerate(marks[:receiver_count]):
                if at not in took and mark.exists():
                    took[at] = now - delays[at]
            time.sleep(0.02)
    return tuple(took[at] for at in range(receiver_count))


def _wait_for_file(mark: Path) -> None:
    end = time.monotonic() + TIMEOUT_SECONDS
    while not mark.exists():
        if time.monotonic() > end:
            raise CannotMeasure(f"{mark.name} was never created")
        time.sleep(0.05)


@contextmanager
def _background_process(command: Sequence[str]) -> Iterator[None]:
    """Run a program for the duration of the block."""
    try:
        program = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    except FileNotFoundError as error:
        raise CannotMeasure(f"{command[0]} is not installed") from error
    try:
        yield
    finally:
        program.terminate()
        program.wait()
