"""Real stores that fetch an image from each other over real sockets."""

from __future__ import annotations

import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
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


def test_an_image_goes_from_one_store_to_another(lab: Lab) -> None:
    lab.add_holder("a")
    told: list[Transfer] = []
    image = lab.add("b").fetch(lab.order("a"), told.append)
    assert (image.sha256, image.manifest_digest) == (lab.manifest.sha256, lab.manifest.digest)
    assert lab.has_image("b")
    assert told[-1].phase is TransferPhase.DONE
    assert [source.node for source in told[-1].sources] == ["a"]


@pytest.mark.parametrize("knows_others", [True, False])
def test_nodes_that_fetch_give_to_each_other(lab: Lab, knows_others: bool) -> None:
    lab.add_holder("a")
    names = ("b", "c", "d", "e")
    swarms = [lab.add(name) for name in names]
    last: dict[str, Transfer] = {}
    with ThreadPoolExecutor(len(names)) as pool:
        order = lab.order("a", others=names if knows_others else ())
        list(pool.map(lambda swarm: swarm.fetch(order, lambda t: last.update({t.node: t})), swarms))
    assert all(lab.has_image(name) for name in names)
    from_holder = sum(
        source.bytes for one in last.values() for source in one.sources if source.node == "a"
    )
    assert len(last["b"].sources) > 1
    assert from_holder < 2 * lab.manifest.size_bytes, "each went to the one that has it all"


def test_who_finds_no_place_fetches_from_those_who_did(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shared, "READERS_MAX", 1)
    lab.add_holder("a")
    names = ("b", "c", "d")
    swarms = [lab.add(name) for name in names]
    problems: dict[str, str] = {}

    def note(transfer: Transfer) -> None:
        problems.update({one.problem: one.node for one in transfer.sources if one.problem})

    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(lambda swarm: swarm.fetch(lab.order("a"), note), swarms))
    assert all(lab.has_image(name) for name in names)
    assert "it gives to enough others just now" in problems


class Corrupting:
    """A link that changes the first byte of everything from the third frame with a body on."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._bodies = 0
        self.peer = link.peer
        self.carrier = link.carrier
        self.send = link.send
        self.send_stats = link.send_stats
        self.close = link.close

    def receive_snapshot(self) -> tuple[bytes, memoryview] | None:
        """The next frame, bent."""
        frame = self._link.receive_snapshot()
        if frame is not None and frame[1]:
            self._bodies += 1
            if self._bodies > 2:
                frame[1][0] ^= 1
        return frame


@pytest.mark.parametrize("is_confirmed", [False, True])
@pytest.mark.parametrize("lab", HashKind, indirect=True)
def test_who_sends_wrong_bytes_is_named_and_left(lab: Lab, is_confirmed: bool) -> None:
    lab.add_holder("good")
    lab.add_holder("bad")
    lab.board.wrap = lambda peer, link: Corrupting(link) if peer == "bad" else link
    told: list[Transfer] = []
    lab.add("b").fetch(replace(lab.order("bad", "good"), is_confirmed=is_confirmed), told.append)
    assert lab.has_image("b")
    problems = {source.node: source.problem for source in told[-1].sources}
    assert problems["good"] == ""
    assert "wrong bytes" in problems["bad"]


def test_what_arrived_is_kept_when_nobody_is_left(lab: Lab) -> None:
    lab.add_holder("bad")
    lab.board.wrap = lambda _, link: Corrupting(link)
    node = lab.add("b")
    with pytest.raises(BlixardError, match="could not be fetched: bad: it sent wrong") as caught:
        node.fetch(lab.order("bad"), lambda _: None)
    assert caught.value.code is Code.UNAVAILABLE
    lab.board.wrap = lambda _, link: link
    told: list[Transfer] = []
    node.fetch(lab.order("bad"), told.append)
    assert lab.has_image("b")
    assert told[-1].done_bytes == lab.manifest.size_bytes
    assert told[-1].wire_bytes == 400 * CHUNK_BYTES + 1000 - CHUNK_BYTES


def test_what_is_here_may_take_its_time_to_be_found(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    """To look at other images, or to hash what arrived before, is no reason to give up."""
    lab.add_holder("a")
    monkeypatch.setattr(fetching, "GIVE_UP_SECONDS", 0.3)
    told: list[Transfer] = []
    later = threading.Semaphore(0)

    def tell(transfer: Transfer) -> None:
        told.append(transfer)
        later.release()

    def slowly(*_: object) -> tuple[str, ...]:
        while told[-1].started_at_ms + 600 > time.time() * 1000:
            later.acquire()
        return ()

    monkeypatch.setattr(intake, "reuse_local_chunks", slowly)
    lab.add("b").fetch(lab.order("a"), tell)
    assert lab.has_image("b")


def test_a_holder_that_says_nothing_holds_up_nobody(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.add_holder("good")
    monkeypatch.setattr(fetching, "STALL_SECONDS", 0.3)
    swarm, dial = lab.add("b"), lab.board.dial_from("b")
    mute, first = list[socket.socket](), threading.Event()

    def reach(peer: str, sha256: str) -> Link:
        if peer == "good":
            first.wait()
            mute[0].recv(1)  # it was asked for the manifest
            return dial(peer, sha256)
        here, there = socket.socketpair()
        mute.append(there)
        first.set()
        return SocketLink(here, peer, Carrier.LANE)

    monkeypatch.setattr(swarm, "_dial", reach)
    told: list[Transfer] = []
    swarm.fetch(lab.order("mute", "good"), told.append)
    for there in mute:
        there.close()
    assert lab.has_image("b")
    problems = {source.node: source.problem for source in told[-1].sources}
    assert problems == {"good": "", "mute": "it sent nothing for 15 s"}


def test_an_image_without_a_manifest_is_read_once_for_all_who_want_it(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That takes long, and whoever wants it asks again."""
    lab.add_holder("a")
    manifests.remove(Layout(lab.path / "a"), lab.manifest.sha256)
    made, make = [], manifests.compute

    def counted(fd: int, sha256: str, kind: HashKind) -> Manifest:
        made.append(sha256)
        time.sleep(0.2)  # as reading it does
        return make(fd, sha256, kind)

    monkeypatch.setattr(manifests, "compute", counted)
    with ThreadPoolExecutor(3) as pool:
        swarms = [lab.add(name) for name in ("b", "c", "d")]
        list(pool.map(lambda swarm: swarm.fetch(lab.order("a"), lambda _: None), swarms))
    assert len(made) == 1


def test_what_does_not_fit_is_not_begun(lab: Lab, small_disk: Path) -> None:
    """Guests on the same disk would stand still when it is full."""
    lab.add_holder("a")
    (lab.path / "b").symlink_to(small_disk)
    told: list[Transfer] = []
    with pytest.raises(BlixardError, match=r"is full: 26215400 bytes needed") as caught:
        lab.add("b").fetch(lab.order("a"), told.append)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert told[-1].wire_bytes == 0


def test_a_disk_that_is_full_meanwhile_gets_its_room_back(lab: Lab, small_disk: Path) -> None:
    lab.add_holder("a")
    subprocess.run(["mount", "-o", "remount,size=40m", small_disk], check=True)
    (lab.path / "b").symlink_to(small_disk)

    def fill(transfer: Transfer) -> None:
        if transfer.wire_bytes and not (small_disk / "guest").exists():
            with suppress(OSError), (small_disk / "guest").open("wb", buffering=0) as file:
                while file.write(bytes(1 << 20)):
                    pass

    order = replace(lab.order("a"), max_bytes_per_second=8 << 20)
    with pytest.raises(BlixardError) as caught:
        lab.add("b").fetch(order, fill)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert free_bytes(small_disk) > 1 << 20


def test_a_fetch_can_be_cancelled(lab: Lab) -> None:
    lab.add_holder("a")
    node = lab.add("b")
    told: list[Transfer] = []

    def cancel(transfer: Transfer) -> None:
        told.append(transfer)
        node.cancel(transfer.sha256)

    with pytest.raises(BlixardError, match="cancelled") as caught:
        node.fetch(lab.order("a"), cancel)
    assert caught.value.code is Code.CONFLICT
    assert told[-1].phase is TransferPhase.CANCELLED
