"""Watches the log in etcd and applies its entries to the state machine.

Every node runs a `Follower`, including the node that writes the log. The name does not refer to the
Raft role.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable
from contextlib import aclosing
from functools import partial

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.pacing import current_pacer
from blixard.aiokit.watermark import Watermark
from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import Compacted, EtcdError
from blixard.consensus.etcd.layout import CommandBatch, Layout, SnapshotPointer, decode_json, unpack
from blixard.consensus.etcd.outbox import Outbox
from blixard.consensus.ports import StateMachine
from blixard.model.errors import BlixardError, Code

_PAGE_KEYS = 16  # each value is at most 1 MiB

_log = structlog.get_logger(__name__)


class Follower:
    """Applies each entry once, in order, and passes the results to local proposers.

    Every BlixardError from this class is fatal. It indicates a bug, or that the log in etcd is no
    longer the log that this node has been applying.
    """

    def __init__(
        self,
        client: EtcdClient,
        layout: Layout,
        machine: StateMachine,
        *,
        name: str,
        outbox: Outbox,
        applied: Watermark,
        on_applied: Callable[[int, int], None],
    ) -> None:
        """Create a follower.

        :param on_applied: called with the number and payload bytes of entries applied together.
        """
        self._client = client
        self._layout = layout
        self._machine = machine
        self._offer_key = layout.offer_key(name)
        self._outbox = outbox
        self._on_applied = on_applied
        self._applied = applied
        self._revision = 0  # the etcd revision that the local state reflects

    async def load(self) -> None:
        """Catch up with the log, first restoring the state machine snapshot if it is newer."""
        while True:
            try:
                await self._load()
            except Compacted:  # etcd compacted the revision during the read
                continue
            return

    async def run(self) -> None:
        """Follow the log until cancelled."""
        end = m.prefix_end(self._layout.log)
        while True:
            try:
                await self._check_history()
                changes = self._client.watch(
                    self._layout.log, end, after=self._revision, removals=False
                )
                async with aclosing(changes):
                    async for events in changes:
                        for item, _ in events:
                            current_pacer().give_way()
                            self._apply_item(item)
                            await asyncio.sleep(0)  # a backlog must not delay lease renewals
            except Compacted:
                await self.load()
            except EtcdError as error:
                await self._client.back_off(error)

    async def _check_history(self) -> None:
        """Fail if etcd itself was restored from an older backup, which a watch does not report."""
        revision = (await self._client.get(self._layout.head)).revision
        if revision < self._revision:
            raise _diverged_log_error(f"its revision decreased from {self._revision} to {revision}")

    async def _load(self) -> None:
        response = await self._client.retry_forever(
            lambda: self._client.commit(
                [],
                [m.get(self._layout.head), m.get(self._layout.snapshot), m.get(self._offer_key)],
            )
        )
        revision = response.revision
        head, pointers, offer_items = (result.items for result in response.reads)
        last = decode_json(head[0], int) if head else 0
        if last < self._applied.value:
            raise _diverged_log_error(
                f"it ends at entry {last}, but this node has applied entry {self._applied.value}"
            )
        if pointers:
            await self._restore(decode_json(pointers[0], SnapshotPointer), revision)
        await self._replay(last, revision)
        self._revision = revision
        self._outbox.mark_applied(revision)
        self._outbox.update_from_offer_key(offer_items)

    async def _restore(self, pointer: SnapshotPointer, revision: int) -> None:
        if pointer.index <= self._applied.value:
            return
        pieces = []
        for number in range(pointer.pieces):
            key = self._layout.piece_key(pointer.id, number)
            result = await self._client.retry_forever(
                partial(self._client.get, key, revision=revision)
            )
            pieces += [item.value for item in result.items]
        data = b"".join(pieces)
        if await in_thread(lambda: hashlib.sha256(data).hexdigest()) != pointer.sha256:
            raise BlixardError(
                Code.INTERNAL,
                f"the snapshot at entry {pointer.index} in etcd is damaged: restore etcd from a "
                "backup",
            )
        try:
            state = await in_thread(lambda: self._machine.decode(data))
        except ValueError as error:
            raise BlixardError(
                Code.INTERNAL,
                f"the snapshot at entry {pointer.index} in etcd is intact but cannot be decoded "
                f"({error}): it may have been written by a newer version",
            ) from error
        self._machine.restore(state, pointer.index)
        self._applied.advance(pointer.index)
        _log.info("restored a snapshot", index=pointer.index, bytes=len(data))

    async def _replay(self, last: int, revision: int) -> None:
        """Apply the entries after the applied index, up to the entry `last`."""
        end = m.prefix_end(self._layout.log)
        while self._applied.value < last:
            start = self._layout.entries_key(self._applied.value + 1)
            page = partial(self._client.get, start, end, limit=_PAGE_KEYS, revision=revision)
            result = await self._client.retry_forever(page)
            if not result.items:
                raise BlixardError(
                    Code.INTERNAL,
                    f"log entries {self._applied.value + 1} to {last} are missing from etcd: "
                    "restore etcd from a backup",
                )
            for item in result.items:
                self._apply_item(item)
                await asyncio.sleep(0)  # let other tasks run

    def _apply_item(self, item: m.Item) -> None:
        """Apply the entries in one log key, which were appended in one transaction."""
        batches = unpack(item, tuple[CommandBatch, ...])
        last = self._layout.last_index(item.key)
        index = last - sum(len(batch.payloads) for batch in batches)
        if last > self._applied.value:
            if index != self._applied.value:
                raise BlixardError(
                    Code.INTERNAL,
                    f"the log in etcd skips from entry {self._applied.value} to entry "
                    f"{index + 1}: restore etcd from a backup",
                )
            self._apply(batches, index, item.revision)
            size = sum(len(payload) for batch in batches for payload in batch.payloads)
            self._on_applied(last - index, size)
        self._revision = item.revision
        self._outbox.mark_applied(item.revision)

    def _apply(self, batches: tuple[CommandBatch, ...], index: int, revision: int) -> None:
        own_results = []
        for batch in batches:
            results = []
            for payload in batch.payloads:
                index += 1
                try:
                    results.append(self._machine.apply(index, payload))
                except Exception as error:
                    raise BlixardError(
                        Code.INTERNAL,
                        f"failed to apply entry {index}, because of a bug or because a newer "
                        f"version wrote the entry: {error!r}",
                    ) from error
            if batch.origin == self._outbox.origin:
                own_results.append((batch.number, results))
        self._applied.advance(index)
        for number, results in own_results:
            self._outbox.resolve(number, results, revision)


def _diverged_log_error(detail: str) -> BlixardError:
    return BlixardError(
        Code.INTERNAL,
        f"the log in etcd has diverged from the log that this node applied: {detail}. etcd was "
        "restored to an earlier state, and this node must start over from that state",
    )
