"""Ways of one file from one host to several at once: Blixard's movers, BitTorrent, HTTP."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Literal

from bench.hosts_net import NetHost
from bench.report import CannotMeasure
from bench.torrents import make_torrent
from blixard.aiokit.tasks import spawn
from blixard.images.mover import process
from blixard.images.ports import FetchOrder
from blixard.images.stored import StoredImage
from blixard.model.errors import BlixardError
from tests.support.movers import Host

PATIENCE_SECONDS = 560.0
PORT = 6881

Sick = Literal["", "frozen", "killed", "cut"]

Command = Callable[[Path, Path, Path], list[str]]
"""Has a torrent, the directory for its file, and what is to be made when that is whole."""


@dataclass(frozen=True)
class Outcome:
    """Seconds from each receiver's beginning until it had the file; bytes that left the origin.

    A receiver on a slower line, which is the last one, is not waited for.
    """

    seconds: tuple[float, ...]
    origin_bytes: int


class FarHost(Host):
    """A node whose mover is on a host of its own."""

    def __init__(self, root: Path, number: int, others: dict[str, Host], net: NetHost) -> None:
        super().__init__(root, number, others)
        self.net = net
        self.address = net.address

    async def _start(self) -> process.MoverProcess:
        # The event loop has one thread, and nothing else in it needs the network.
        with self.net.inside():
            return await super()._start()

    def fall(self, sick: Sick) -> None:
        """Let something befall it."""
        if sick == "cut":
            self.net.cut()
        else:
            signals = {"frozen": signal.SIGSTOP, "killed": signal.SIGKILL}
            os.kill(self.started[-1].pid, signals[sick])

    def thaw(self) -> None:
        """Let its mover go on."""
        os.kill(self.started[-1].pid, signal.SIGCONT)


def blixard(
    nets: Sequence[NetHost],
    root: Path,
    file: Path,
    delays: Sequence[float],
    *,
    sick: Sick = "",
    after: float = 0.0,
) -> Outcome:
    """Movers: mutual TLS, each chunk and the whole verified, synced to the disk.

    :param sick: what befalls the last receiver `after` so many seconds; it is not waited for.
    """
    return asyncio.run(_blixard(nets, root, file, delays, sick, after))


async def _blixard(
    nets: Sequence[NetHost],
    root: Path,
    file: Path,
    delays: Sequence[float],
    sick: Sick,
    after: float,
) -> Outcome:
    known: dict[str, Host] = {}
    nodes = [FarHost(root, number, known, net) for number, net in enumerate(nets, 1)]
    origin, *receivers = nodes
    for node in nodes:
        await node.store.open()
    with file.open("rb") as opened:
        image = await origin.store.import_fd(opened.fileno())
    try:
        # A first small one: the movers run then, as those of daemons that are in use.
        small = await origin.take_in(os.urandom(1 << 20))
        await asyncio.gather(*(node.fetch(small, origin.peer.name) for node in receivers))
        # Movers give way to a host's guests. Here there are none, and the others' programs do not.
        os.setpriority(os.PRIO_PGRP, 0, os.nice(0))
        before = origin.net.sent_bytes()
        fetching = [
            spawn(
                _fetched(node, image, origin, receivers, delay),
                name="fetch",
                on_failure=lambda _: None,  # who gathers them sees it
            )
            for node, delay in zip(receivers, delays, strict=True)
        ]
        counted = _counted(nets) - bool(sick)
        waiting = asyncio.gather(*fetching[:counted])
        if sick:
            await asyncio.sleep(after)
            receivers[-1].fall(sick)
        seconds = await waiting
        for slow in fetching[counted:]:
            slow.cancel()
        return Outcome(tuple(seconds), origin.net.sent_bytes() - before)
    except BlixardError as error:
        raise CannotMeasure(str(error)) from error
    finally:
        if sick == "frozen":
            receivers[-1].thaw()
        await asyncio.gather(*(node.mover.close() for node in nodes))


async def _fetched(
    node: Host, image: StoredImage, origin: Host, receivers: Sequence[Host], delay: float
) -> float:
    await asyncio.sleep(delay)
    order = FetchOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        manifest_digest=image.manifest_digest,
        holders=(origin.peer.name,),
        others=tuple(one.peer.name for one in receivers),
    )
    begun = time.monotonic()
    async for _ in node.mover.fetch(order):
        pass
    return time.monotonic() - begun


def _counted(nets: Sequence[NetHost]) -> int:
    """How many receivers are waited for."""
    return sum(net.mbit == nets[0].mbit for net in nets[1:])


def libtorrent(nets: Sequence[NetHost], root: Path, file: Path, delays: Sequence[float]) -> Outcome:
    """BitTorrent by libtorrent, as it comes."""
    if find_spec("libtorrent") is None:
        raise CannotMeasure("libtorrent is not installed")

    def command(torrent: Path, directory: Path, done: Path) -> list[str]:
        return [sys.executable, "-m", "bench.torrent_peer", str(torrent), str(directory), str(done)]

    return _torrent(nets, root, file, delays, command)


def aria2(nets: Sequence[NetHost], root: Path, file: Path, delays: Sequence[float]) -> Outcome:
    """BitTorrent by aria2, as it comes."""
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
) -> Outcome:
    torrent = root / "file.torrent"
    torrent.write_bytes(make_torrent(file, f"http://{nets[0].address}:8000/announce"))
    peers = [f"{net.address}:{PORT}" for net in nets]
    with _running(nets[0].command(sys.executable, "-m", "bench.torrents", *peers)):
        directories = [file.parent, *(root / f"peer{at}" for at in range(1, len(nets)))]
        marks = [root / f"done{at}" for at in range(len(nets))]
        commands = [
            net.command(*command(torrent, directory, done))
            for net, directory, done in zip(nets, directories, marks, strict=True)
        ]
        with _running(commands[0]):
            _wait_for(marks[0])  # it has checked its own copy
            before = nets[0].sent_bytes()
            seconds = _timed(commands[1:], marks[1:], delays, _counted(nets))
            return Outcome(seconds, nets[0].sent_bytes() - before)


def http(nets: Sequence[NetHost], root: Path, file: Path, delays: Sequence[float]) -> Outcome:
    """One HTTP server, from which all load."""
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
    with _running(nets[0].command(*serve)):
        time.sleep(1)
        before = nets[0].sent_bytes()
        seconds = _timed(commands, marks, delays, _counted(nets))
        return Outcome(seconds, nets[0].sent_bytes() - before)


def _timed(
    commands: Sequence[list[str]], marks: Sequence[Path], delays: Sequence[float], counted: int
) -> tuple[float, ...]:
    """Run each from its time on, until the first ones have made their mark; what each took."""
    begun = time.monotonic()
    took: dict[int, float] = {}
    with ExitStack() as running:
        started = 0
        while len(took) < counted:
            now = time.monotonic() - begun
            if now > PATIENCE_SECONDS:
                raise CannotMeasure(f"{commands[0]} took longer than {PATIENCE_SECONDS:.0f} s")
            while started < len(commands) and delays[started] <= now:
                running.enter_context(_running(commands[started]))
                started += 1
            for at, mark in enumerate(marks[:counted]):
                if at not in took and mark.exists():
                    took[at] = now - delays[at]
            time.sleep(0.02)
    return tuple(took[at] for at in range(counted))


def _wait_for(mark: Path) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not mark.exists():
        if time.monotonic() > end:
            raise CannotMeasure(f"{mark.name} was never made")
        time.sleep(0.05)


@contextmanager
def _running(command: Sequence[str]) -> Iterator[None]:
    """Let a program run meanwhile."""
    try:
        program = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    except FileNotFoundError as error:
        raise CannotMeasure(f"{command[0]} is not installed") from error
    try:
        yield
    finally:
        program.terminate()
        program.wait()
