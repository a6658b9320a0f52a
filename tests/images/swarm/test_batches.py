"""A fast link carries several consecutive pieces per frame."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace

from blixard.dataplane.channel.ports import Link
from blixard.images.swarm import messages as m
from blixard.images.swarm import patch_encoder
from blixard.images.swarm.pieces import BATCH_CHUNKS_MAX
from blixard.model.errors import BlixardError

if TYPE_CHECKING:
    from tests.images.swarm.conftest import Lab


class ObservedLink:
    """A fetching node's link that records the size of each batch, and can change messages."""

    def __init__(self, link: Link, counts: list[int], change: Callable[[m.Message], m.Message]):
        self._link = link
        self._counts = counts
        self._change = change
        self.peer = link.peer
        self.carrier = link.carrier
        self.send_stats = link.send_stats
        self.close = link.close

    def send(self, header: bytes, body: bytes | bytearray | memoryview = b"") -> None:
        self._link.send(m.encode(self._change(m.decode_from_fetcher(header))), body)

    def receive(self) -> tuple[bytes, memoryview] | None:
        if (frame := self._link.receive()) is None:
            return None
        message = self._change(m.decode_from_server(frame[0]))
        if isinstance(message, m.PieceData):
            self._counts.append(message.count)
        return m.encode(message), frame[1]


def fetch(lab: Lab, change: Callable[[m.Message], m.Message] = lambda same: same) -> list[int]:
    """Fetch the image from one seed, and return the number of pieces in each frame."""
    counts: list[int] = []
    lab.add_seed("a")
    lab.network.wrap = lambda _peer, link: ObservedLink(link, counts, change)
    lab.add("b").fetch(lab.order("a"), lambda _transfer: None)
    assert lab.has_image("b")
    return counts


@pytest.fixture(autouse=True)
def fast_link(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the link count as fast, whatever the machine's load."""
    monkeypatch.setattr(patch_encoder, "PATCH_BELOW_BYTES_PER_SECOND", 0)


def test_a_fast_link_carries_batches_once_its_speed_is_known(lab: Lab) -> None:
    counts = fetch(lab)
    assert set(counts[:20]) == {1}
    assert 1 < max(counts) <= BATCH_CHUNKS_MAX
    assert sum(counts) == 401  # each piece with data, exactly once


def test_a_slow_link_carries_single_pieces(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(patch_encoder, "PATCH_BELOW_BYTES_PER_SECOND", math.inf)
    assert set(fetch(lab)) == {1}


def test_a_batch_beyond_the_end_of_the_image_is_refused(lab: Lab) -> None:
    def beyond_the_end(message: m.Message) -> m.Message:
        return replace(message, piece=440, count=2) if isinstance(message, m.PieceData) else message

    with pytest.raises(BlixardError, match="piece 441, which does not exist"):
        fetch(lab, beyond_the_end)
