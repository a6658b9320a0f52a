"""Images from node to node while peers misbehave, die, or are full. Real movers, no daemons."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from blixard.images.blobs.stored import StoredImage
from blixard.images.formats.manifest import HashKind
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Source, Transfer
from tests.support.clocks.offset_clock import offset_clock
from tests.support.images.bad_peers import (
    BadPeer,
    ServeFunction,
    announce_without_sending,
    corrupt_pieces,
    disconnects_after,
    rate_limited,
    serve_with_hook,
    stalls_after,
)
from tests.support.images.movers import MoverHost
from tests.support.programs.daemon import scratch_directory
from tests.system.faults.environment import MIB, require

SIZE = 48 * MIB
RATE = 12 * MIB
"""What a receiver takes in a second where something is to happen meanwhile."""


class Rollout:
    """An image on node n1, and other nodes that are to have it."""

    def __init__(self, root: Path, kind: HashKind = HashKind.BLAKE3) -> None:
        self.kind = kind
        self.root = root
        self.known: dict[str, MoverHost] = {}
        self.content = os.urandom(SIZE)
        self.image: StoredImage | None = None

    async def begin(self, receivers: int) -> None:
        """Make the nodes, and the image."""
        for number in range(1, receivers + 2):
            await MoverHost(self.root, number, self.known).store.open()
        self.known["n1"].kind = self.kind
        self.image = await self.known["n1"].import_image(self.content)

    def add_bad(self, serve: ServeFunction) -> None:
        """One more node that has the image, called bad."""
        self.known["bad"] = BadPeer("bad", serve)  # type: ignore[assignment]

    async def fetch(
        self, name: str, *, rate: int | None = None, step: Callable[[Transfer], None] | None = None
    ) -> Transfer:
        """Fetch the image to a node from all that have it: how it stood last.

        :param rate: bytes a second at most.
        """
        assert self.image is not None
        order = FetchOrder(
            sha256=self.image.sha256,
            size_bytes=self.image.size_bytes,
            manifest_digest=self.image.manifest_digest,
            is_confirmed=True,  # so that the chunks alone have to tell
            holders=tuple(node for node in ("bad", "n1") if node in self.known),
            others=tuple(node for node in self.known if node not in {"bad", "n1"}),
            max_bytes_per_second=rate,
        )
        last = None
        async for last in self.known[name].mover.fetch(order):
            if step is not None:
                step(last)
        assert last is not None
        arrived = self.known[name].store.path(self.image.sha256).read_bytes()
        require(arrived == self.content, f"{name} has other bytes")
        return last

    async def close(self) -> None:
        """End the movers."""
        await asyncio.gather(
            *(node.mover.close() for name, node in self.known.items() if name != "bad")
        )


def _carry_out(
    receivers: int, work: Callable[[Rollout], Awaitable[str]], kind: HashKind = HashKind.BLAKE3
) -> str:
    async def run() -> str:
        with scratch_directory() as root:
            rollout = Rollout(root, kind)
            try:
                await rollout.begin(receivers)
                return await work(rollout)
            finally:
                await rollout.close()

    return asyncio.run(run())


def _beside_a_bad_one(
    serve: Callable[[Path], ServeFunction], kind: HashKind = HashKind.BLAKE3
) -> tuple[Source, Transfer]:
    """Fetch from a good node and a bad one: what is said of that, and of the transfer."""
    transfers: list[Transfer] = []

    async def work(rollout: Rollout) -> str:
        rollout.add_bad(serve(rollout.known["n1"].store.root))
        transfers.append(await rollout.fetch("n2"))
        return ""

    _carry_out(1, work, kind)
    said = {one.node: one for one in transfers[0].sources}
    require(said["n1"].problem == "", f"the good one is blamed: {said['n1'].problem}")
    return said["bad"], transfers[0]


def peer_sends_wrong_bytes() -> str:
    """a peer that sends wrong bytes now and then, by either kind of manifest"""
    return "; ".join(f"{kind}: {_named_for_wrong_bytes(kind)[:70]}" for kind in HashKind)


def _named_for_wrong_bytes(kind: HashKind) -> str:
    bad, transfer = _beside_a_bad_one(lambda root: serve_with_hook(root, corrupt_pieces), kind)
    require("wrong bytes" in bad.problem, f"it is not named: {bad}")
    wasted = transfer.wire_bytes - transfer.total_bytes
    require(wasted <= MIB, f"it cost {wasted} bytes")
    return f"{bad.node}: {bad.problem}"


def peer_stalls() -> str:
    """a peer that stalls in the middle"""
    bad, _ = _beside_a_bad_one(lambda root: serve_with_hook(root, stalls_after(100)))
    return f"whole, {bad.bytes} bytes of them from {bad.node}"


def peer_vanishes() -> str:
    """a peer that is gone in the middle, for good"""
    bad, _ = _beside_a_bad_one(lambda root: serve_with_hook(root, disconnects_after(100)))
    require(bool(bad.problem), "nothing is said of it")
    return f"{bad.node}: {bad.problem}"


def peer_lies() -> str:
    """a peer that says that it has everything, and gives nothing"""
    bad, _ = _beside_a_bad_one(announce_without_sending)
    require(bad.bytes == 0, f"it gave {bad.bytes} bytes")
    return "whole, from the others"


def peer_is_slow() -> str:
    """a peer at a small part of the others' rate"""
    bad, transfer = _beside_a_bad_one(lambda root: serve_with_hook(root, rate_limited(MIB)))
    require(bad.bytes < transfer.total_bytes / 4, f"it was given {bad.bytes} bytes to send")
    return f"{bad.bytes} of {transfer.total_bytes} bytes came from it"


def seeder_killed() -> str:
    """the only node that has an image killed at 30%, with two others that fetch it"""

    async def work(rollout: Rollout) -> str:
        strike = _at(rollout, {0.3: "n1"})
        await asyncio.gather(
            rollout.fetch("n2", rate=RATE, step=strike), rollout.fetch("n3", rate=RATE)
        )
        require(len(rollout.known["n1"].started) == 2, "it was not killed")
        return "both have it, once it was back"

    return _carry_out(2, work)


def every_node_killed() -> str:
    """each of four nodes killed once while an image goes from one to the others"""

    async def work(rollout: Rollout) -> str:
        strike = _at(rollout, {0.2: "n1", 0.4: "n3", 0.6: "n4", 0.8: "n2"})
        last = await asyncio.gather(
            rollout.fetch("n2", rate=RATE, step=strike),
            rollout.fetch("n3", rate=RATE),
            rollout.fetch("n4", rate=RATE),
        )
        started = [len(node.started) for node in rollout.known.values()]
        require(started == [2, 2, 2, 2], f"movers started: {started}")
        # The mover that took over fetched only what the killed one had not.
        require(last[0].wire_bytes < SIZE // 2, f"n2 fetched {last[0].wire_bytes} bytes again")
        return "all have it, and nothing that had arrived was fetched again"

    return _carry_out(3, work)


def _at(rollout: Rollout, when: dict[float, str]) -> Callable[[Transfer], None]:
    """Kill nodes as soon as so much of the image is at the one that is watched."""
    left = dict(when)

    def step(transfer: Transfer) -> None:
        for part, name in tuple(left.items()):
            if transfer.done_bytes >= part * SIZE:
                del left[part]
                os.kill(rollout.known[name].started[-1].pid, signal.SIGKILL)
                return

    return step


def receiver_full() -> str:
    """a receiver whose disk is full, beside one that has room"""

    async def work(rollout: Rollout) -> str:
        with _small_disk(rollout.known["n3"].store.root):
            await rollout.known["n3"].store.open()
            full, _ = await asyncio.gather(
                rollout.fetch("n3"), rollout.fetch("n2"), return_exceptions=True
            )
            await rollout.known["n3"].mover.close()
        require(isinstance(full, BlixardError), f"n3 says {full!r}")
        assert isinstance(full, BlixardError)
        require(full.code is Code.RESOURCE_EXHAUSTED, f"n3 says {full.code}: {full}")
        await rollout.fetch("n2")
        return str(full)

    return _carry_out(2, work)


@contextmanager
def _small_disk(root: Path) -> Iterator[None]:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", root], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", root], check=True)


def clocks_jump() -> str:
    """the clocks of a node set a day back and ahead while it fetches an image"""

    async def work(rollout: Rollout) -> str:
        with offset_clock(rollout.root) as set_clock:
            seconds = iter((-86400, 86400, 0))

            def step(transfer: Transfer) -> None:
                if 0 < transfer.done_bytes < SIZE:
                    set_clock(next(seconds, 0))

            last = await rollout.fetch("n2", rate=RATE, step=step)
        return f"whole, at {last.wire_bytes} bytes for {last.total_bytes}"

    return _carry_out(1, work)


FAULTS = (
    peer_sends_wrong_bytes,
    peer_stalls,
    peer_vanishes,
    peer_lies,
    peer_is_slow,
    seeder_killed,
    every_node_killed,
    receiver_full,
    clocks_jump,
)
