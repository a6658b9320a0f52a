"""Reads are planned by pack, announced ahead, and made once."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest

from blixard.backups import contents
from blixard.backups.lease import LeasePurpose
from blixard.backups.manifest import LIST_SPAN_BYTES, StoredContent
from blixard.backups.reading import BATCH_BLOCKS, ContentReader
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.backups.store_io.path import Connection
from blixard.backups.store_io.protocol import Operation, Request
from blixard.backups.store_io.tasks import (
    ReadChunks,
)
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import BLOCK, seeded_bytes


@pytest.fixture
async def handle(node: InProcessNode) -> AsyncIterator[StoreHandle]:
    async with node.pipeline.node_ctx.backups.open_store("") as opened:
        await opened.run(lambda store: store.take_lease(LeasePurpose.WRITE))
        yield opened


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> list[Operation]:
    """The reads and the prefetches of packs."""
    operations, call = [], Connection.call

    def record(connection: Connection, request: Request, *payload: Any) -> Any:
        if request.ranges and b"/packs/" in request.path:
            operations.append(request.operation)
        elif isinstance(request.task, ReadChunks):
            operations.append(Operation.READ)
        return call(connection, request, *payload)

    monkeypatch.setattr(Connection, "call", record)
    return operations


async def store_data(handle: StoreHandle, data: bytes) -> tuple[ContentReader, StoredContent]:
    content = await handle.run(lambda store: contents.store_bytes(store.chunks, data))
    await handle.run(lambda store: store.chunks.flush())
    return await handle.run(lambda store: ContentReader(store.chunks)), content


async def test_the_packs_of_all_nights_are_fetched_together_and_once(
    handle: StoreHandle, reads: list[Operation]
) -> None:
    nights, lists, expected = 5, dict.fromkeys(range(4), ""), {}

    def age_and_read(store: OpenStore) -> dict[int, bytes | None]:
        for night in range(nights):
            for index, old in lists.items():
                data = seeded_bytes((night, index))
                blocks = contents.hash_data(store.chunks, {night: data})
                lists[index] = contents.update_block_list(store.chunks, old, blocks)
                expected[index * LIST_SPAN_BYTES + night * BLOCK] = data
            store.chunks.flush()
        reader, content = ContentReader(store.chunks), StoredContent(4 * LIST_SPAN_BYTES, lists)
        assert reader.data_bytes(content) == len(expected) * BLOCK
        reads.clear()
        batches = reader.read_window(content, reader.plan_window(content, list(lists)))
        return {run.offset: run.data for runs in batches for run in runs}

    assert await handle.run(age_and_read) == expected
    assert reads == [Operation.PREFETCH] * nights + [Operation.READ] * nights


async def test_a_repeated_block_is_read_once_and_keeps_the_batches_small(
    handle: StoreHandle, reads: list[Operation]
) -> None:
    reader, content = await store_data(handle, seeded_bytes("same") * 3 * BATCH_BLOCKS)
    plan = await handle.run(lambda _: reader.plan_window(content, [0]))
    batches = await handle.run(lambda _: list(reader.read_window(content, plan)))
    assert [run.length for (run,) in batches] == [BATCH_BLOCKS * BLOCK] * 3
    assert reads == [Operation.READ] * 2


async def test_a_large_file_is_read_ahead(handle: StoreHandle, reads: list[Operation]) -> None:
    data = seeded_bytes("file", 60 * BLOCK)
    reader, content = await store_data(handle, data)
    parts = await handle.run(lambda _: [reader.read_blocks(content, n, 2) for n in range(0, 60, 2)])
    assert b"".join(block or b"" for blocks in parts for block in blocks) == data
    assert len(reads) <= 6
