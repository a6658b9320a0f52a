"""Selects the transport for each attempt of one call, and records each attempt's outcome."""

from __future__ import annotations

import asyncio
from types import TracebackType
from typing import Self

from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Effect, Kind, Method
from blixard.transport.calls import deadline_after
from blixard.transport.strategy.link import Link
from blixard.transport.strategy.links import NodeLinks
from blixard.transport.strategy.rules import is_retryable
from blixard.transport.unreachable import NotSent, Unreachable


class CallAttempts:
    """The transports that a call has not tried yet.

    :param seconds: the time until the call's deadline.
    """

    def __init__(
        self, links: NodeLinks, method: Method, *, request_id: str, seconds: float | None
    ) -> None:
        self._links = links
        self._method = method
        self._request_id = request_id
        self._deadline = deadline_after(seconds)
        self._group = method.group
        self._tried_addresses: set[str] = set()
        self.address = ""
        """The node's address for the current attempt."""
        self._preferred = links.preferred(self._group)
        self._remaining = list(links.healthy_first(self._preferred, method.service))
        if not self._remaining:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"none of the transports enabled on this node can reach {links.node}",
            )

    def seconds_left(self) -> float | None:
        """Return the seconds until the deadline."""
        if self._deadline is None:
            return None
        return max(0.0, self._deadline - asyncio.get_running_loop().time())

    async def next_attempt(self) -> Attempt:
        """Start an attempt on the next working transport, or on the last remaining transport.

        If the node has not replied on a transport recently, that transport is probed before use.
        Some calls cannot be retried: uploads, and calls that change the remote node's local,
        unreplicated state (`Effect.LOCAL`). For those calls, the transport is probed even after a
        recent reply. The last remaining transport is never probed, because there is no alternative.
        The address of a node with standby addresses is probed first, by the same rules.
        """
        link = self._links[self._remaining.pop(0)]
        cannot_retry = self._method.effect is Effect.LOCAL or self._method.kind is Kind.UPLOAD
        max_age = 0.0 if cannot_retry else link.timeouts.fresh_seconds
        self.address = await self._verified_address(max_age)
        self._tried_addresses.add(self.address)
        while self._remaining and not await link.is_usable(
            max_age=max_age, timeout_seconds=self.seconds_left()
        ):
            link = self._links[self._remaining.pop(0)]
        self._links.count_selection(link.kind, self._preferred, self._group)
        return Attempt(link, self._links, self._method)

    async def should_retry(self, error: Unreachable, *, streamed: bool) -> bool:
        """Return whether to retry the call after a transport failure.

        If the node turns out to answer at another address, each transport gets a new attempt.
        """
        is_unsent = isinstance(error, NotSent) and not streamed
        if not (is_unsent or self._is_retryable(streamed=streamed)):
            return False
        if await self._verified_address(0.0) not in self._tried_addresses:
            self._remaining = list(self._links.healthy_first(self._preferred, self._method.service))
        return bool(self._remaining)

    def can_retry(self, *, streamed: bool) -> bool:
        """Return whether the call is safe to retry and another transport remains."""
        return bool(self._remaining) and self._is_retryable(streamed=streamed)

    def _is_retryable(self, *, streamed: bool) -> bool:
        return is_retryable(self._method.effect, request_id=self._request_id, streamed=streamed)

    async def _verified_address(self, max_age: float) -> str:
        address = self._links.address
        return await address.verified(max_age=max_age, timeout_seconds=self.seconds_left())


class Attempt:
    """Context manager for one attempt. Records the outcome in the circuit breaker and metrics."""

    def __init__(self, link: Link, links: NodeLinks, method: Method) -> None:
        self.link = link
        self._metrics = links.metrics
        self._labels = link.kind.value, method.group.value
        self._service = method.service
        self._is_long_poll = method.waits
        self._started_at = asyncio.get_running_loop().time()
        self._got_reply = False

    def record_reply(self) -> None:
        """Record that the other node has sent an item, a reply or an error."""
        if self._got_reply:
            return
        self._got_reply = True
        self.link.record_reply(self._started_at)
        if not self._is_long_poll:
            seconds = asyncio.get_running_loop().time() - self._started_at
            self._metrics.seconds.labels(*self._labels).observe(seconds)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if isinstance(error, Unreachable):
            self._metrics.errors.labels(*self._labels).inc()
            if error.code is Code.UNSUPPORTED:
                self.link.record_unsupported(self._service)
            else:
                self.link.record_failure(self._started_at, error)
        elif isinstance(error, BlixardError) and error.code is Code.DEADLINE_EXCEEDED:
            self.link.record_timeout()
        elif error is None or isinstance(error, BlixardError):
            self.record_reply()
