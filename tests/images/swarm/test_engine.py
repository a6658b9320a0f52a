"""Real stores that fetch an image from each other over real sockets."""

from __future__ import annotations

import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace

from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import Link
from blixard.images.blobs import manifests
from blixard.images.blobs.errors import free_bytes
from blixard.images.blobs.layout import Layout
from blixard.images.formats.manifest import CHUNK_BYTES, HashKind, Manifest
from blixard.images.swarm import fetching, intake, shared
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Carrier, Transfer, TransferPhase

if TYPE_CHECKING:
    from tests.images.swarm.conftest import Lab


def test_image_is_fetched_from_another_store(lab: Lab) -> None:
    lab.add_seed("a")
    updates: list[Transfer] = []
    image = lab.add("b").fetch(lab.order("a"), updates.append)
    assert (image.sha256, image.manifest_digest) == (lab.manifest.sha256, lab.manifest.digest)
    assert lab.has_image("b")
    assert updates[-1].phase is TransferPhase.DONE
    assert [source.node for source in updates[-1].sources] == ["a"]


@pytest.mark.parametrize("knows_others", [True, False])
def test_fetching_nodes_serve_each_other(lab: Lab, knows_others: bool) -> None:
    lab.add_seed("a")
    names = ("b", "c", "d", "e")
    swarms = [lab.add(name) for name in names]
    last: dict[str, Transfer] = {}
    with ThreadPoolExecutor(len(names)) as pool:
        order = lab.order("a", others=names if knows_others else ())
        list(pool.map(lambda swarm: swarm.fetch(order, lambda t: last.update({t.node: t})), swarms))
    assert all(lab.has_image(name) for name in names)
    from_seed = sum(
        source.bytes
        for transfer in last.values()
        for source in transfer.sources
        if source.node == "a"
    )
    assert len(last["b"].sources) > 1
    assert from_seed < 2 * lab.manifest.size_bytes, "every node fetched from the seed"


def test_node_refused_by_a_busy_seed_fetches_from_other_nodes(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shared, "READERS_MAX", 1)
    lab.add_seed("a")
    names = ("b", "c", "d")
    swarms = [lab.add(name) for name in names]
    problems: dict[str, str] = {}

    def note(transfer: Transfer) -> None:
        problems.update(
            {source.problem: source.node for source in transfer.sources if source.problem}
        )

    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(lambda swarm: swarm.fetch(lab.order("a"), note), swarms))
    assert all(lab.has_image(name) for name in names)
    assert "the peer is already serving its maximum number of nodes" in problems


class Corrupting:
    """A link that corrupts the first byte of each frame body, from the third body on."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._bodies = 0
        self.peer = link.peer
        self.carrier = link.carrier
        self.send = link.send
        self.send_stats = link.send_stats
        self.close = link.close

    def receive(self) -> tuple[bytes, memoryview] | None:
        """Return the next frame, corrupted."""
        frame = self._link.receive()
        if frame is not None and frame[1]:
            self._bodies += 1
            if self._bodies > 2:
                frame[1][0] ^= 1
        return frame


@pytest.mark.parametrize("is_confirmed", [False, True])
@pytest.mark.parametrize("lab", HashKind, indirect=True)
def test_peer_that_sends_corrupt_data_is_reported_and_dropped(lab: Lab, is_confirmed: bool) -> None:
    lab.add_seed("good")
    lab.add_seed("bad")
    lab.network.wrap = lambda peer, link: Corrupting(link) if peer == "bad" else link
    updates: list[Transfer] = []
    lab.add("b").fetch(replace(lab.order("bad", "good"), is_confirmed=is_confirmed), updates.append)
    assert lab.has_image("b")
    problems = {source.node: source.problem for source in updates[-1].sources}
    assert problems["good"] == ""
    assert "corrupt data" in problems["bad"]


def test_received_chunks_are_kept_when_no_source_remains(lab: Lab) -> None:
    lab.add_seed("bad")
    lab.network.wrap = lambda _, link: Corrupting(link)
    node = lab.add("b")
    with pytest.raises(
        BlixardError, match="could not be fetched: bad: the peer sent corrupt"
    ) as caught:
        node.fetch(lab.order("bad"), lambda _: None)
    assert caught.value.code is Code.UNAVAILABLE
    lab.network.wrap = lambda _, link: link
    updates: list[Transfer] = []
    node.fetch(lab.order("bad"), updates.append)
    assert lab.has_image("b")
    assert updates[-1].done_bytes == lab.manifest.size_bytes
    assert updates[-1].wire_bytes == 400 * CHUNK_BYTES + 1000 - CHUNK_BYTES


def test_slow_local_deduplication_does_not_time_out_the_fetch(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.add_seed("a")
    monkeypatch.setattr(fetching, "GIVE_UP_SECONDS", 0.3)
    updates: list[Transfer] = []
    later = threading.Semaphore(0)

    def on_update(transfer: Transfer) -> None:
        updates.append(transfer)
        later.release()

    def slow_reuse(*_: object) -> tuple[str, ...]:
        while updates[-1].started_at_ms + 600 > time.time() * 1000:
            later.acquire()
        return ()

    monkeypatch.setattr(intake, "reuse_local_chunks", slow_reuse)
    lab.add("b").fetch(lab.order("a"), on_update)
    assert lab.has_image("b")


def test_pause_of_the_fetching_process_does_not_time_out_the_fetch(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.add_seed("a")
    swarm, dial = lab.add("b"), lab.network.dial_from("b")
    paused, resumed = threading.Event(), threading.Event()

    def clock() -> float:
        return time.monotonic() + (2 * fetching.GIVE_UP_SECONDS if paused.is_set() else 0)

    def dial_after_the_pause(peer: str, sha256: str) -> Link:
        resumed.wait()
        return dial(peer, sha256)

    monkeypatch.setattr(fetching, "time", SimpleNamespace(monotonic=clock))
    monkeypatch.setattr(swarm, "_dial", dial_after_the_pause)
    swarm.fetch(lab.order("a"), lambda _: (resumed if paused.is_set() else paused).set())
    assert lab.has_image("b")


def test_fetch_times_out_if_no_source_offers_the_image(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.add_seed("a")
    swarm = lab.add("b")
    here, there = socket.socketpair()
    monkeypatch.setattr(fetching, "GIVE_UP_SECONDS", 0.3)
    monkeypatch.setattr(swarm, "_dial", lambda peer, _: SocketLink(here, peer, Carrier.LANE))
    with here, there, pytest.raises(BlixardError, match="no other node has") as raised:
        swarm.fetch(lab.order("a"), lambda _: None)
    assert raised.value.code is Code.UNAVAILABLE


def test_silent_source_does_not_block_the_fetch(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    lab.add_seed("good")
    monkeypatch.setattr(fetching, "STALL_SECONDS", 0.3)
    swarm, dial = lab.add("b"), lab.network.dial_from("b")
    mute, first = list[socket.socket](), threading.Event()

    def reach(peer: str, sha256: str) -> Link:
        if peer == "good":
            first.wait()
            mute[0].recv(1)  # wait for the manifest request
            return dial(peer, sha256)
        here, there = socket.socketpair()
        mute.append(there)
        first.set()
        return SocketLink(here, peer, Carrier.LANE)

    monkeypatch.setattr(swarm, "_dial", reach)
    updates: list[Transfer] = []
    swarm.fetch(lab.order("mute", "good"), updates.append)
    for there in mute:
        there.close()
    assert lab.has_image("b")
    problems = {source.node: source.problem for source in updates[-1].sources}
    assert problems == {"good": "", "mute": "the peer sent nothing for 0.3 s"}


def test_missing_manifest_is_computed_once_for_all_peers(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Computing a manifest is slow, and peers repeat their requests in the meantime."""
    lab.add_seed("a")
    manifests.remove(Layout(lab.path / "a"), lab.manifest.sha256)
    created, make = [], manifests.compute

    def counted(fd: int, sha256: str, kind: HashKind) -> Manifest:
        created.append(sha256)
        time.sleep(0.2)  # simulates reading the image
        return make(fd, sha256, kind)

    monkeypatch.setattr(manifests, "compute", counted)
    with ThreadPoolExecutor(3) as pool:
        swarms = [lab.add(name) for name in ("b", "c", "d")]
        list(pool.map(lambda swarm: swarm.fetch(lab.order("a"), lambda _: None), swarms))
    assert len(created) == 1


def test_fetch_that_does_not_fit_is_not_started(lab: Lab, small_disk: Path) -> None:
    """Guests on the same disk would be paused if it filled up."""
    lab.add_seed("a")
    (lab.path / "b").symlink_to(small_disk)
    updates: list[Transfer] = []
    with pytest.raises(BlixardError, match=r"is full: 26215400 bytes needed") as caught:
        lab.add("b").fetch(lab.order("a"), updates.append)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert updates[-1].wire_bytes == 0


def test_space_is_released_when_the_disk_fills_during_a_fetch(lab: Lab, small_disk: Path) -> None:
    lab.add_seed("a")
    subprocess.run(["mount", "-o", "remount,size=40m", small_disk], check=True)
    (lab.path / "b").symlink_to(small_disk)

    def fill(transfer: Transfer) -> None:
        # The fetch must hold more than the megabyte that it is expected to release.
        if free_bytes(small_disk) < 37 << 20 and not (small_disk / "guest").exists():
            with suppress(OSError), (small_disk / "guest").open("wb", buffering=0) as file:
                while file.write(bytes(1 << 20)):
                    pass

    order = replace(lab.order("a"), max_bytes_per_second=8 << 20)
    with pytest.raises(BlixardError) as caught:
        lab.add("b").fetch(order, fill)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert free_bytes(small_disk) > 1 << 20


def test_a_fetch_can_be_cancelled(lab: Lab) -> None:
    lab.add_seed("a")
    node = lab.add("b")
    updates: list[Transfer] = []

    def cancel(transfer: Transfer) -> None:
        updates.append(transfer)
        node.cancel(transfer.sha256)

    with pytest.raises(BlixardError, match="cancelled") as caught:
        node.fetch(lab.order("a"), cancel)
    assert caught.value.code is Code.CONFLICT
    assert updates[-1].phase is TransferPhase.CANCELLED
