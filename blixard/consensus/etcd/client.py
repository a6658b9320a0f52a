"""Provides the etcd operations that the engine needs, with retries during an etcd outage."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import aclosing, contextmanager, suppress
from typing import Any, TypeVar

import structlog

from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.access import Access
from blixard.consensus.etcd.connection import Connection
from blixard.consensus.etcd.errors import (
    Compacted,
    EtcdError,
    Full,
    LeaseLost,
    Refused,
    Uncertain,
)
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

_PAUSE_SECONDS = (0.05, 0.1, 0.2, 0.5, 1.0)

_log = structlog.get_logger(__name__)


class EtcdClient:
    """An etcd client. Must be used from a single event loop.

    While `patience` is not None, `persist` gives up after that many seconds without a response, or
    as soon as etcd rejects a call.
    """

    def __init__(self, access: Access, *, outage_seconds: float) -> None:
        self.patience: float | None = None
        self._outage_seconds = outage_seconds
        self._connection = Connection(access)
        self._failures = 0
        self._failing_since = 0.0
        self._complaint = ""

    @property
    def away(self) -> str:
        """A description of an outage longer than `outage_seconds`, or '' if there is none."""
        if self.silent_seconds <= self._outage_seconds:
            return ""
        return f"etcd has not responded for {self.silent_seconds:.0f} s: {self._complaint}"

    def unavailable(self) -> BlixardError:
        """Return `away` as the error for a caller whose command is definitely not in the log."""
        return BlixardError(Code.UNAVAILABLE, self.away, retry_after=1.0)

    @property
    def silent_seconds(self) -> float:
        """The number of seconds for which every call has failed."""
        return time.monotonic() - self._failing_since if self._failures else 0.0

    async def get(self, key: bytes, end: bytes = b"", *, limit: int = 0, at: int = 0) -> m.Found:
        """Read a key or a range, at the current revision or at revision `at`."""
        request = m.RangeRequest(key=key, range_end=end, limit=limit, revision=at)
        return m.found(await self._call("KV/Range", request))

    async def commit(
        self, conditions: Iterable[Any], then: Iterable[Any], otherwise: Iterable[Any] = ()
    ) -> m.Outcome:
        """Execute one transaction."""
        request = m.transaction(conditions, then, otherwise)
        return m.outcome(await self._call("KV/Txn", request))

    async def grant(self, seconds: int) -> int:
        """Create a lease and return its ID."""
        reply = await self._call("Lease/LeaseGrant", m.LeaseGrantRequest(ttl=seconds))
        return int(reply.id)

    async def renew(self, lease: int) -> None:
        """Renew a lease.

        :raises LeaseLost: if the lease has already expired.
        """
        request = m.LeaseKeepAliveRequest(id=lease)
        replies = self._connection.converse("Lease/LeaseKeepAlive", request, seconds=5.0)
        with self._track_outage():
            async with aclosing(replies):
                reply = await anext(replies)
        if reply.ttl <= 0:
            raise LeaseLost("the lease has expired")

    async def revoke(self, lease: int) -> None:
        """Revoke a lease, which deletes all keys attached to it."""
        with suppress(LeaseLost):
            await self._call("Lease/LeaseRevoke", m.LeaseRevokeRequest(id=lease))

    async def watch(
        self, key: bytes, end: bytes, *, after: int, removals: bool
    ) -> AsyncGenerator[tuple[tuple[m.Item, bool], ...], None]:
        """Yield the changes in a range after revision `after`, in order, until the watch fails.

        Each change is an item and a flag that is False if the key was deleted.
        """
        filters = () if removals else ("NODELETE",)
        request = m.WatchRequest(
            create_request={
                "key": key,
                "range_end": end,
                "start_revision": after + 1,
                "filters": filters,
            }
        )
        async with aclosing(self._connection.converse("Watch/Watch", request)) as replies:
            async for reply in replies:
                self._answered()
                if reply.canceled:
                    raise _cancelled(reply)
                if reply.events:
                    yield tuple((m.item(event.kv), event.type == 0) for event in reply.events)

    async def views(self, prefix: bytes) -> AsyncGenerator[Mapping[bytes, m.Item], None]:
        """Yield the keys under a prefix, now and after each change. Retries through outages."""
        end = m.prefix_end(prefix)
        while True:
            try:
                found = await self.get(prefix, end)
                view = {item.key: item for item in found.items}
                yield dict(view)
                changes = self.watch(prefix, end, after=found.revision, removals=True)
                async with aclosing(changes):
                    async for events in changes:
                        for item, exists in events:
                            if exists:
                                view[item.key] = item
                            else:
                                view.pop(item.key, None)
                        yield dict(view)
            except EtcdError as error:
                await self.pause(error)

    async def ask(self, call: Callable[[], Awaitable[T]]) -> T:
        """Return the result of an idempotent call, retrying for up to `outage_seconds`.

        :raises EtcdError: if etcd rejects the call or does not respond in time.
        """
        while True:
            try:
                return await call()
            except Uncertain as error:
                if self.silent_seconds > self._outage_seconds:
                    raise
                await self.pause(error)

    async def persist(self, call: Callable[[], Awaitable[T]]) -> T:
        """Return the result of an idempotent call, retrying indefinitely.

        :raises LeaseLost, Compacted: if the call raises them.
        :raises BlixardError: instead of retrying further, while `patience` is set during startup.
        """
        while True:
            try:
                return await call()
            except (LeaseLost, Compacted):
                raise
            except EtcdError as error:
                await self.pause(error)

    async def pause(self, error: EtcdError) -> None:
        """Wait before the next attempt.

        :raises BlixardError: see `persist`.
        """
        if self.patience is not None:
            self._judge(error, self.patience)
        if isinstance(error, Refused) and not isinstance(error, Compacted):
            self._complain(error)
            await asyncio.sleep(_PAUSE_SECONDS[-1])  # an operator has to fix the cause first
        else:
            await asyncio.sleep(_PAUSE_SECONDS[min(self._failures, len(_PAUSE_SECONDS) - 1)])

    async def close(self) -> None:
        """Close the connection. No call may be in progress."""
        await self._connection.close()

    async def _call(self, method: str, request: Any) -> Any:
        with self._track_outage():
            return await self._connection.call(method, request)

    @contextmanager
    def _track_outage(self) -> Iterator[None]:
        """Count a call without a response toward `silent_seconds`; a response ends the outage."""
        try:
            yield
        except Uncertain as error:
            self._failed(error)
            raise
        self._answered()

    def _failed(self, error: EtcdError) -> None:
        if not self._failures:
            self._failing_since = time.monotonic()
            _log.warning("etcd is not responding", reason=str(error))
        self._failures += 1
        self._complaint = str(error)

    def _complain(self, error: Refused) -> None:
        """Log a rejection once instead of on every attempt."""
        if str(error) != self._complaint:
            _log.error("etcd rejected a request", reason=str(error))
        self._complaint = str(error)

    def _judge(self, error: EtcdError, patience: float) -> None:
        if isinstance(error, Full) or self.silent_seconds > patience:
            raise BlixardError(Code.UNAVAILABLE, str(error)) from error
        if isinstance(error, Refused) and not isinstance(error, Compacted):
            raise BlixardError(Code.FAILED_PRECONDITION, str(error)) from error

    def _answered(self) -> None:
        if self._failures:
            _log.info("etcd is responding again", after_seconds=round(self.silent_seconds, 1))
        self._failures = 0


def _cancelled(reply: Any) -> EtcdError:
    if reply.compact_revision:
        return Compacted(f"etcd has compacted its history up to revision {reply.compact_revision}")
    text = f"etcd ended the watch: {reply.cancel_reason or 'no reason given'}"
    return Refused(text) if "permission denied" in text else Uncertain(text)
