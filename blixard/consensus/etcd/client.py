"""Provides the etcd operations that the engine needs, with retries during an etcd outage."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import aclosing, contextmanager, suppress
from typing import Any, TypeVar

import structlog

from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.connection import Connection
from blixard.consensus.etcd.errors import (
    Compacted,
    DatabaseFull,
    EtcdError,
    LeaseLost,
    RequestRejected,
    UncertainOutcome,
)
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

_BACKOFF_SECONDS = (0.05, 0.1, 0.2, 0.5, 1.0)

_log = structlog.get_logger(__name__)


class EtcdClient:
    """An etcd client. Must be used from a single event loop.

    The engine sets `retry_timeout` only during startup. `retry_forever` then gives up after that
    many seconds without a response, or as soon as etcd rejects a call.
    """

    def __init__(self, config: ClientConfig, *, outage_seconds: float) -> None:
        self.retry_timeout: float | None = None
        self._outage_seconds = outage_seconds
        self._connection = Connection(config)
        self._failures = 0
        self._failing_since = 0.0
        self._last_error = ""

    @property
    def outage(self) -> str:
        """A description of an outage longer than `outage_seconds`, or '' if there is none."""
        if self.failing_seconds <= self._outage_seconds:
            return ""
        return f"etcd has not responded for {self.failing_seconds:.0f} s: {self._last_error}"

    def outage_error(self) -> BlixardError:
        """Return an error that describes the outage.

        The error tells the caller that a retry is safe, so use it only for a command that is
        definitely not in the log.
        """
        return BlixardError(Code.UNAVAILABLE, self.outage, retry_after=1.0)

    @property
    def failing_seconds(self) -> float:
        """How long every call has been failing, in seconds; 0 if etcd is responding."""
        return time.monotonic() - self._failing_since if self._failures else 0.0

    async def get(
        self, key: bytes, end: bytes = b"", *, limit: int = 0, revision: int = 0
    ) -> m.RangeResult:
        """Read a key or a range, at the current revision or at revision `revision`."""
        request = m.RangeRequest(key=key, range_end=end, limit=limit, revision=revision)
        return m.to_range_result(await self._call("KV/Range", request))

    async def commit(
        self, conditions: Iterable[Any], then: Iterable[Any], otherwise: Iterable[Any] = ()
    ) -> m.TxnResult:
        """Execute one transaction."""
        request = m.transaction(conditions, then, otherwise)
        return m.to_txn_result(await self._call("KV/Txn", request))

    async def grant_lease(self, seconds: int) -> int:
        """Create a lease and return its ID."""
        reply = await self._call("Lease/LeaseGrant", m.LeaseGrantRequest(ttl=seconds))
        return int(reply.id)

    async def renew_lease(self, lease: int) -> None:
        """Renew a lease.

        :raises LeaseLost: if the lease has already expired.
        """
        request = m.LeaseKeepAliveRequest(id=lease)
        replies = self._connection.stream("Lease/LeaseKeepAlive", request, timeout_seconds=5.0)
        with self._track_outage():
            async with aclosing(replies):
                reply = await anext(replies)
        if reply.ttl <= 0:
            raise LeaseLost("the lease has expired")

    async def revoke_lease(self, lease: int) -> None:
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
        async with aclosing(self._connection.stream("Watch/Watch", request)) as replies:
            async for reply in replies:
                self._record_success()
                if reply.canceled:
                    raise _watch_cancel_error(reply)
                if reply.events:
                    yield tuple((m.to_item(event.kv), event.type == 0) for event in reply.events)

    async def watch_prefix(self, prefix: bytes) -> AsyncGenerator[Mapping[bytes, m.Item], None]:
        """Yield the keys under a prefix, now and after each change. Retries through outages."""
        end = m.prefix_end(prefix)
        while True:
            try:
                result = await self.get(prefix, end)
                view = {item.key: item for item in result.items}
                yield dict(view)
                changes = self.watch(prefix, end, after=result.revision, removals=True)
                async with aclosing(changes):
                    async for events in changes:
                        for item, exists in events:
                            if exists:
                                view[item.key] = item
                            else:
                                view.pop(item.key, None)
                        yield dict(view)
            except EtcdError as error:
                await self.back_off(error)

    async def retry(self, call: Callable[[], Awaitable[T]]) -> T:
        """Return the result of an idempotent call, retrying for up to `outage_seconds`.

        :raises EtcdError: if etcd rejects the call or does not respond in time.
        """
        while True:
            try:
                return await call()
            except UncertainOutcome as error:
                if self.failing_seconds > self._outage_seconds:
                    raise
                await self.back_off(error)

    async def retry_forever(self, call: Callable[[], Awaitable[T]]) -> T:
        """Return the result of an idempotent call, retrying indefinitely except at startup.

        :raises LeaseLost, Compacted: if the call raises them.
        :raises BlixardError: only while `retry_timeout` is set (during startup), if etcd rejects
            the call or has not responded for `retry_timeout` seconds.
        """
        while True:
            try:
                return await call()
            except (LeaseLost, Compacted):
                raise
            except EtcdError as error:
                await self.back_off(error)

    async def back_off(self, error: EtcdError) -> None:
        """Wait before the next attempt.

        :raises BlixardError: see `retry_forever`.
        """
        if self.retry_timeout is not None:
            self._raise_unless_retryable(error, self.retry_timeout)
        if isinstance(error, RequestRejected) and not isinstance(error, Compacted):
            self._log_rejection(error)
            await asyncio.sleep(_BACKOFF_SECONDS[-1])  # an operator has to fix the cause first
        else:
            await asyncio.sleep(_BACKOFF_SECONDS[min(self._failures, len(_BACKOFF_SECONDS) - 1)])

    async def close(self) -> None:
        """Close the connection. No call may be in progress."""
        await self._connection.close()

    async def _call(self, method: str, request: Any) -> Any:
        with self._track_outage():
            return await self._connection.call(method, request)

    @contextmanager
    def _track_outage(self) -> Iterator[None]:
        """Record whether the enclosed etcd call gets a response.

        A call without a response starts or continues an outage. A successful call ends the outage.
        """
        try:
            yield
        except UncertainOutcome as error:
            self._record_failure(error)
            raise
        self._record_success()

    def _record_failure(self, error: EtcdError) -> None:
        if not self._failures:
            self._failing_since = time.monotonic()
            _log.warning("etcd is not responding", reason=str(error))
        self._failures += 1
        self._last_error = str(error)

    def _log_rejection(self, error: RequestRejected) -> None:
        """Log a rejection once instead of on every attempt."""
        if str(error) != self._last_error:
            _log.error("etcd rejected a request", reason=str(error))
        self._last_error = str(error)

    def _raise_unless_retryable(self, error: EtcdError, timeout_seconds: float) -> None:
        if isinstance(error, DatabaseFull) or self.failing_seconds > timeout_seconds:
            raise BlixardError(Code.UNAVAILABLE, str(error)) from error
        if isinstance(error, RequestRejected) and not isinstance(error, Compacted):
            raise BlixardError(Code.FAILED_PRECONDITION, str(error)) from error

    def _record_success(self) -> None:
        if self._failures:
            _log.info("etcd is responding again", after_seconds=round(self.failing_seconds, 1))
        self._failures = 0


def _watch_cancel_error(reply: Any) -> EtcdError:
    if reply.compact_revision:
        return Compacted(f"etcd has compacted its history up to revision {reply.compact_revision}")
    text = f"etcd ended the watch: {reply.cancel_reason or 'no reason given'}"
    return RequestRejected(text) if "permission denied" in text else UncertainOutcome(text)
