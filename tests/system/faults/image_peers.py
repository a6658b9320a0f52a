"""Image transfers with faulty, killed or full peers. Uses real mover processes, but no daemons."""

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
"""A rate limit in bytes per second, which leaves time to inject a fault during a transfer."""


class Rollout:
    """An image on node n1, and the nodes that will fetch it."""

    def __init__(self, root: Path, kind: HashKind = HashKind.BLAKE3) -> None:
        self.kind = kind
        self.root = root
        self.nodes: dict[str, MoverHost] = {}
        self.content = os.urandom(SIZE)
        self.image: StoredImage | None = None

    async def start(self, receivers: int) -> None:
        """Create the nodes and the image."""
        for number in range(1, receivers + 2):
            await MoverHost(self.root, number, self.nodes).store.open()
        self.nodes["n1"].kind = self.kind
        self.image = await self.nodes["n1"].import_image(self.content)

    def add_bad(self, serve: ServeFunction) -> None:
        """Add a node named "bad" that has the image."""
        self.nodes["bad"] = BadPeer("bad", serve)  # type: ignore[assignment]

    async def fetch(
        self, name: str, *, rate: int | None = None, step: Callable[[Transfer], None] | None = None
    ) -> Transfer:
        """Fetch the image to a node from all its sources, and return the final progress.

        :param rate: the limit in bytes per second.
        """
        assert self.image is not None
        order = FetchOrder(
            sha256=self.image.sha256,
            size_bytes=self.image.size_bytes,
            manifest_digest=self.image.manifest_digest,
            is_confirmed=True,  # so that only the chunk hashes can detect corruption
            holders=tuple(node for node in ("bad", "n1") if node in self.nodes),
            others=tuple(node for node in self.nodes if node not in {"bad", "n1"}),
            max_bytes_per_second=rate,
        )
        last = None
        async for last in self.nodes[name].mover.fetch(order):
            if step is not None:
                step(last)
        assert last is not None
        arrived = self.nodes[name].store.path(self.image.sha256).read_bytes()
        require(arrived == self.content, f"{name} has corrupt content")
        return last

    async def close(self) -> None:
        """Stop the movers."""
        await asyncio.gather(
            *(node.mover.close() for name, node in self.nodes.items() if name != "bad")
        )


def _run_rollout(
    receivers: int, work: Callable[[Rollout], Awaitable[str]], kind: HashKind = HashKind.BLAKE3
) -> str:
    async def run() -> str:
        with scratch_directory() as root:
            rollout = Rollout(root, kind)
            try:
                await rollout.start(receivers)
                return await work(rollout)
            finally:
                await rollout.close()

    return asyncio.run(run())


def _fetch_with_bad_peer(
    serve: Callable[[Path], ServeFunction], kind: HashKind = HashKind.BLAKE3
) -> tuple[Source, Transfer]:
    """Fetch from a good and a bad node. Return the bad node's statistics and the transfer."""
    transfers: list[Transfer] = []

    async def work(rollout: Rollout) -> str:
        rollout.add_bad(serve(rollout.nodes["n1"].store.root))
        transfers.append(await rollout.fetch("n2"))
        return ""

    _run_rollout(1, work, kind)
    sources = {source.node: source for source in transfers[0].sources}
    require(
        sources["n1"].problem == "", f"the good node is reported as faulty: {sources['n1'].problem}"
    )
    return sources["bad"], transfers[0]


def peer_sends_wrong_bytes() -> str:
    """a peer that sends some corrupt data, with each kind of manifest"""
    return "; ".join(f"{kind}: {_check_corruption_is_reported(kind)[:70]}" for kind in HashKind)


def _check_corruption_is_reported(kind: HashKind) -> str:
    bad, transfer = _fetch_with_bad_peer(lambda root: serve_with_hook(root, corrupt_pieces), kind)
    require("corrupt data" in bad.problem, f"the peer is not reported: {bad}")
    wasted = transfer.wire_bytes - transfer.total_bytes
    require(wasted <= MIB, f"{wasted} bytes were wasted")
    return f"{bad.node}: {bad.problem}"


def peer_stalls() -> str:
    """a peer that stalls during a transfer"""
    bad, _ = _fetch_with_bad_peer(lambda root: serve_with_hook(root, stalls_after(100)))
    return f"complete, with {bad.bytes} bytes from {bad.node}"


def peer_vanishes() -> str:
    """a peer that disconnects permanently during a transfer"""
    bad, _ = _fetch_with_bad_peer(lambda root: serve_with_hook(root, disconnects_after(100)))
    require(bool(bad.problem), "the peer is not reported")
    return f"{bad.node}: {bad.problem}"


def peer_lies() -> str:
    """a peer that announces all pieces but sends none"""
    bad, _ = _fetch_with_bad_peer(announce_without_sending)
    require(bad.bytes == 0, f"the peer sent {bad.bytes} bytes")
    return "complete, from the other peers"


def peer_is_slow() -> str:
    """a peer that is much slower than the others"""
    bad, transfer = _fetch_with_bad_peer(lambda root: serve_with_hook(root, rate_limited(MIB)))
    require(bad.bytes < transfer.total_bytes / 4, f"the slow peer was assigned {bad.bytes} bytes")
    return f"{bad.bytes} of {transfer.total_bytes} bytes came from the slow peer"


def seeder_killed() -> str:
    """the only source of an image killed at 30%, while two nodes fetch from it"""

    async def work(rollout: Rollout) -> str:
        kill_nodes = _kill_at_progress(rollout, {0.3: "n1"})
        await asyncio.gather(
            rollout.fetch("n2", rate=RATE, step=kill_nodes), rollout.fetch("n3", rate=RATE)
        )
        require(len(rollout.nodes["n1"].started) == 2, "the source was not killed")
        return "both nodes completed the transfer after the source restarted"

    return _run_rollout(2, work)


def every_node_killed() -> str:
    """each of four nodes killed once during a rollout from one node to the others"""

    async def work(rollout: Rollout) -> str:
        kill_nodes = _kill_at_progress(rollout, {0.2: "n1", 0.4: "n3", 0.6: "n4", 0.8: "n2"})
        last = await asyncio.gather(
            rollout.fetch("n2", rate=RATE, step=kill_nodes),
            rollout.fetch("n3", rate=RATE),
            rollout.fetch("n4", rate=RATE),
        )
        started = [len(node.started) for node in rollout.nodes.values()]
        require(started == [2, 2, 2, 2], f"movers started: {started}")
        # The restarted mover fetched only the missing data.
        require(last[0].wire_bytes < SIZE // 2, f"n2 fetched {last[0].wire_bytes} bytes again")
        return "all nodes have the image, and received data was not fetched again"

    return _run_rollout(3, work)


def _kill_at_progress(rollout: Rollout, when: dict[float, str]) -> Callable[[Transfer], None]:
    """Return a progress callback that kills each node at the given fraction of the transfer."""
    pending = dict(when)

    def step(transfer: Transfer) -> None:
        for fraction, name in tuple(pending.items()):
            if transfer.done_bytes >= fraction * SIZE:
                del pending[fraction]
                os.kill(rollout.nodes[name].started[-1].pid, signal.SIGKILL)
                return

    return step


def receiver_full() -> str:
    """a receiver with a full disk, and another receiver with free space"""

    async def work(rollout: Rollout) -> str:
        with _small_disk(rollout.nodes["n3"].store.root):
            await rollout.nodes["n3"].store.open()
            full, _ = await asyncio.gather(
                rollout.fetch("n3"), rollout.fetch("n2"), return_exceptions=True
            )
            await rollout.nodes["n3"].mover.close()
        require(isinstance(full, BlixardError), f"n3 returned {full!r}")
        assert isinstance(full, BlixardError)
        require(full.code is Code.RESOURCE_EXHAUSTED, f"n3 failed with {full.code}: {full}")
        await rollout.fetch("n2")
        return str(full)

    return _run_rollout(2, work)


@contextmanager
def _small_disk(root: Path) -> Iterator[None]:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", root], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", root], check=True)


def clocks_jump() -> str:
    """a node's clocks set back and ahead by a day while it fetches an image"""

    async def work(rollout: Rollout) -> str:
        with offset_clock(rollout.root) as set_clock:
            seconds = iter((-86400, 86400, 0))

            def step(transfer: Transfer) -> None:
                if 0 < transfer.done_bytes < SIZE:
                    set_clock(next(seconds, 0))

            last = await rollout.fetch("n2", rate=RATE, step=step)
        return f"complete, with {last.wire_bytes} bytes received for {last.total_bytes}"

    return _run_rollout(1, work)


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
