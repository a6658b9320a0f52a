"""Provides the disks on another hypervisor to a live copy.

The guest's reads and the copy use separate connections, so that a read never queues behind the
copy's requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.backups.concurrency import run_concurrently
from blixard.fileio.sparse import data_runs
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.contract.checkpoints import DiskWriter
from blixard.hypervisor.disks.nbd import READS_AS_ZERO, BlockStatus, NbdClient
from blixard.reconcile.importing.ssh_source import SourceVm, SshSource
from blixard.reconcile.live_copy.source import CopyJob

CHECKPOINT_BYTES = 256 << 20
_READ_BYTES = 1 << 20
_CONCURRENT_READS = 4


def copy_parameters(name: str, vm: SourceVm, labels: Sequence[str]) -> dict[str, str]:
    """Return what the cluster state must hold to continue the copy of the disks with `labels`."""
    return {
        "source": name,
        "lock_id": vm.lock_id,
        "labels": " ".join(labels),
        "sizes": " ".join(str(vm.disk_bytes[label]) for label in labels),
    }


class ImportSource:
    """A `LiveSource` for the result of `copy_parameters`."""

    def __init__(self, data_dir: Path, parameters: Mapping[str, str]) -> None:
        source = SshSource(data_dir, parameters["source"])
        self._open = partial(source.open_disk, parameters["lock_id"])
        self._labels = parameters["labels"].split()
        self._sizes = [int(size) for size in parameters["sizes"].split()]
        self._connections = [AsyncExitStack() for _ in self._labels]
        self._clients: dict[int, asyncio.Task[NbdClient]] = {}

    async def read(self, disk: int, offset: int, length: int) -> bytes:
        """Read for the guest, whose disk can be larger than the source's disk."""
        if offset >= self._sizes[disk]:
            return bytes(length)
        task = self._clients.get(disk)
        if task is None or (task.done() and (task.exception() or task.result().lost.is_set())):
            # A slow login must outlive the read that started it. The reads raise its error.
            task = spawn(self._reconnect(disk), name="import source", on_failure=lambda _: None)
            self._clients[disk] = task
        await asyncio.wait({task})
        data = await task.result().read(
            offset, min(length, self._sizes[disk] - offset), sparse=True
        )
        return data.ljust(length, b"\0")

    async def copy(self, job: CopyJob) -> None:
        """Copy each disk from its checkpoint, which is an offset."""
        for disk, size in enumerate(self._sizes):
            start = int(await job.checkpoint(disk) or 0)
            if start < size:
                async with self._open(self._labels[disk]) as client, job.write_disk(disk) as writer:
                    await self._copy_disk(job, disk, client, writer, start)

    async def release(self) -> None:
        """Do nothing: the node's key cannot change the source host, so the playbook cleans up."""

    async def close(self) -> None:
        """End the guest's connections."""
        await cancel_all(*self._clients.values())
        for connection in self._connections:
            await connection.aclose()

    async def _reconnect(self, disk: int) -> NbdClient:
        await self._connections[disk].aclose()
        return await self._connections[disk].enter_async_context(self._open(self._labels[disk]))

    async def _copy_disk(
        self, job: CopyJob, disk: int, client: NbdClient, writer: DiskWriter, start: int
    ) -> None:
        size, earlier_bytes, position = self._sizes[disk], sum(self._sizes[:disk]), start

        def report(reached: int) -> None:
            nonlocal position
            position = max(position, reached)
            job.report(earlier_bytes + position, sum(self._sizes))

        async def copy_range(span: range) -> None:
            await job.yield_to_guest()
            data = await client.read(span.start, len(span), sparse=True)
            for first, stop in data_runs(data):
                await writer.write(span.start + first, memoryview(data)[first:stop])
            report(span.stop)
            await current_job().advance(len(span))

        for offset in range(start, size, CHECKPOINT_BYTES):
            end = min(offset + CHECKPOINT_BYTES, size)
            spans = list(_data_spans(await client.block_status(offset, end - offset)))
            await run_concurrently(spans, copy_range, concurrency=_CONCURRENT_READS)
            if spans or end == size:
                await job.save_checkpoint(disk, writer, str(end).encode())
            report(end)


def _data_spans(statuses: Sequence[BlockStatus]) -> Iterator[range]:
    for status in statuses:
        if not status.flags & READS_AS_ZERO:
            end = status.offset + status.length
            for offset in range(status.offset, end, _READ_BYTES):
                yield range(offset, min(offset + _READ_BYTES, end))
