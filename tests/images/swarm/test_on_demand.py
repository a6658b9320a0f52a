"""A reader gets verified data from a transfer between real stores, while the fill is held back."""

from __future__ import annotations

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace

from blixard.images.blobs.layout import Layout
from blixard.images.download.incoming import open_incoming
from blixard.images.formats.manifest import CHUNK_BYTES
from blixard.images.ports import StreamOrder
from blixard.images.streaming import reader as readers
from blixard.images.streaming.reader import StreamReader
from blixard.images.swarm import pieces
from blixard.images.swarm.engine import Swarm
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.replicated.boot_traces import ChunkRuns

if TYPE_CHECKING:
    from tests.images.swarm.conftest import Lab

LATE = 400 * CHUNK_BYTES - 10
"""The offset of a range that spans two chunks, and that the fill has not reached."""


@pytest.fixture(autouse=True)
def patient_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readers, "READ_SECONDS", 60.0)


@contextmanager
def held_back_fetch(
    lab: Lab, swarm: Swarm, *holders: str, others: tuple[str, ...] = ()
) -> Iterator[None]:
    order = replace(lab.order(*holders, others=others), max_bytes_per_second=1)
    with ThreadPoolExecutor(1) as pool:
        fetch = pool.submit(swarm.fetch, order, lambda _: None)
        try:
            yield
        finally:
            swarm.cancel(order.sha256)
            with suppress(BlixardError):
                fetch.result()


def open_reader(
    lab: Lab, swarm: Swarm, trace: ChunkRuns = (), format_: ImageFormat = ImageFormat.RAW
) -> StreamReader:
    order = StreamOrder(
        sha256=lab.manifest.sha256,
        size_bytes=len(lab.content),
        format=format_,
        boot_trace=trace,
        trusted_manifest=lab.manifest.digest,
    )
    return StreamReader(swarm, order)


def assert_reads(lab: Lab, reader: StreamReader, offset: int, length: int = 100) -> None:
    assert reader.read(offset, length) == lab.content[offset : offset + length]


def test_reader_gets_only_what_it_needs_and_then_the_stored_file(lab: Lab) -> None:
    lab.add_seed("a")
    reader = open_reader(lab, swarm := lab.add("b"))
    incoming = Layout(lab.path / "b").incoming
    with held_back_fetch(lab, swarm, "a"):
        assert_reads(lab, reader, LATE)
        assert_reads(lab, reader, 310 * CHUNK_BYTES)  # a hole
        assert_reads(lab, reader, len(lab.content) - 100)
        assert (incoming / lab.manifest.sha256).stat().st_blocks * 512 < 16 * CHUNK_BYTES
    swarm.fetch(lab.order("a"), lambda _: None)
    assert reader.read_if_present(0, len(lab.content)) == lab.content
    assert list(incoming.iterdir()) == []
    reader.close()


def test_trace_is_fetched_unasked_and_is_readable_later_without_any_source(lab: Lab) -> None:
    lab.add_seed("a")
    reader = open_reader(lab, swarm := lab.add("b"), trace=((390, 4),))
    with held_back_fetch(lab, swarm, "a"):
        reader.check(60)
        assert_reads(lab, reader, 100 * CHUNK_BYTES)
        assert_reads(lab, reader, 101 * CHUNK_BYTES)  # read ahead, so it was sent after the trace
    del lab.network.swarms["a"]
    with held_back_fetch(lab, swarm, "a"):
        assert_reads(lab, reader, 390 * CHUNK_BYTES, 4 * CHUNK_BYTES)


def test_peer_serves_the_chunks_of_an_incomplete_piece(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pieces, "TARGET_PIECE_COUNT", 8)
    seed, first, second = lab.add_seed("a"), lab.add("b"), lab.add("c")
    with held_back_fetch(lab, first, "a"):
        assert_reads(lab, open_reader(lab, first), LATE)
        seed.close()
        with held_back_fetch(lab, second, "a", others=("b",)):
            assert_reads(lab, open_reader(lab, second), LATE)


def test_read_fails_without_a_source_and_check_waits_for_its_return(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    seed = lab.add_seed("a")
    reader = open_reader(lab, swarm := lab.add("b"))
    with held_back_fetch(lab, swarm, "a"):
        reader.check(60)
        seed.close()
        with monkeypatch.context() as impatient:
            impatient.setattr(readers, "READ_SECONDS", 0.1)
            with pytest.raises(BlixardError, match="has not arrived"):
                reader.read(LATE, 100)
        with pytest.raises(BlixardError, match="has not arrived"):
            reader.check(0.1)
        lab.add("a")
        reader.check(60)
        assert reader.read_if_present(LATE, 100) == lab.content[LATE : LATE + 100]


def test_corrupt_chunk_never_reaches_the_reader(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    lab.add_seed("a")
    lab.add_seed("c")
    stored = Layout(lab.path / "a").image(lab.manifest.sha256)
    stored.chmod(0o600)
    with stored.open("r+b") as file:
        os.pwrite(file.fileno(), b"corrupt", LATE)
    reader = open_reader(lab, swarm := lab.add("b"))
    with held_back_fetch(lab, swarm, "a"), monkeypatch.context() as impatient:
        reader.check(60)
        impatient.setattr(readers, "READ_SECONDS", 0.5)
        with pytest.raises(BlixardError, match="has not arrived"):
            reader.read(LATE, 100)
    with held_back_fetch(lab, swarm, "c"):
        assert_reads(lab, reader, LATE)


def test_unconfirmed_manifest_of_another_importer_is_not_trusted(lab: Lab) -> None:
    lab.add_seed("a")
    trusting = open_reader(lab, swarm := lab.add("b"))
    order = StreamOrder(
        sha256=lab.manifest.sha256,
        size_bytes=len(lab.content),
        format=ImageFormat.RAW,
        trusted_manifest="blake3:" + "0" * 64,
    )
    reader = StreamReader(swarm, order)
    with held_back_fetch(lab, swarm, "a"):
        trusting.check(60)
        with pytest.raises(BlixardError, match="has not arrived"):
            reader.check(0.0)
    swarm.fetch(lab.order("a"), lambda _: None)
    assert_reads(lab, reader, LATE)
    reader.close()


def test_content_that_contradicts_the_recorded_format_is_not_served(lab: Lab) -> None:
    lab.add_seed("a")
    reader = open_reader(lab, swarm := lab.add("b"), format_=ImageFormat.QCOW2)
    with held_back_fetch(lab, swarm, "a"):
        with pytest.raises(BlixardError) as refusal:
            reader.read(0, 512)
        assert refusal.value.code is Code.INVALID_ARGUMENT
        assert reader.read_if_present(0, 512) is None


def test_transfer_resumes_while_a_peer_still_reads_the_previous_one(lab: Lab) -> None:
    lab.add("b")
    first = open_incoming(lab.path / "b", lab.manifest)
    duplicate = os.dup(first.fileno())
    first.put(0, lab.content[:CHUNK_BYTES])
    first.close()
    second = open_incoming(lab.path / "b", lab.manifest)
    assert second.has(0)
    second.close()
    os.close(duplicate)
