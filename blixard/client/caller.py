"""Runs one logical call: generates its request ID, tracks its deadline, and retries it."""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing

from blixard.client.retry import RetryPolicy
from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.model.syntax import request_id as ids
from blixard.schema.methods import Effect, Method
from blixard.transport.calls import deadline_after, seconds_until
from blixard.transport.endpoint import Endpoint

Body = Callable[[], AsyncIterator[bytes]]
"""Returns a fresh iterator over an upload's bytes. Called once per attempt."""


def draw_request_id() -> str:
    """Generate a new request ID."""
    return ids.new(time.time_ns() // 1_000_000, os.urandom(ids.RANDOM_BYTES))


class Caller:
    """Makes calls over one transport, and retries each call under the same request ID.

    :param wire: the transport.
    :param retry: the limits on retries.
    """

    def __init__(self, wire: Endpoint, retry: RetryPolicy) -> None:
        self._transport = wire
        self._retry = retry

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        timeout_seconds: float | None = None,
        request_id: str = "",
        body: Body | None = None,
    ) -> Value:
        """Make a UNARY or UPLOAD call.

        :param timeout_seconds: the time limit for all attempts together; None for no limit.
        :raises BlixardError: the last attempt's error.
        """
        attempts = _Attempts(self._retry, method.effect, timeout_seconds)
        request_id = request_id or draw_request_id()
        while True:
            try:
                return await self._transport.unary(
                    method,
                    request,
                    request_id=request_id,
                    timeout=attempts.remaining(),
                    body=body() if body is not None else None,
                )
            except BlixardError as error:
                await attempts.pause_or_raise(error)

    async def stream(
        self,
        method: Method,
        request: Value,
        *,
        timeout_seconds: float | None = None,
        request_id: str = "",
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """Make a SERVER_STREAM or BIDIRECTIONAL call. Closing the iterator cancels the call.

        A stream that fails after its first item is not retried, because items would be delivered
        twice. The exception is a method that changes the cluster state (`Effect.REPLICATED`): its
        items only report progress, so duplicates are harmless. A call with `inputs` is never
        retried, because the inputs cannot be replayed.

        :raises BlixardError: the last attempt's error.
        """
        attempts = _Attempts(self._retry, method.effect, timeout_seconds)
        request_id = request_id or draw_request_id()
        started = False
        while True:
            try:
                items = self._transport.stream(
                    method,
                    request,
                    request_id=request_id,
                    timeout=attempts.remaining(),
                    inputs=inputs,
                )
                async with aclosing(items):
                    async for item in items:
                        started = True
                        yield item
                return
            except BlixardError as error:
                if inputs is not None or (started and method.effect is not Effect.REPLICATED):
                    raise
                await attempts.pause_or_raise(error)

    async def close(self) -> None:
        """Close the transport."""
        await self._transport.close()


class _Attempts:
    """Tracks the deadline and the failed attempts of one logical call."""

    def __init__(self, policy: RetryPolicy, effect: Effect, timeout: float | None) -> None:
        self._policy = policy
        self._effect = effect
        self._now = asyncio.get_running_loop().time
        self._deadline = deadline_after(timeout)
        self._failures = 0
        self._waited = 0.0

    def remaining(self) -> float | None:
        """Return the seconds left for the next attempt, or None without a deadline."""
        return seconds_until(self._deadline)

    async def pause_or_raise(self, error: BlixardError) -> None:
        """Wait before the next attempt, or raise `error` if no further attempt is allowed."""
        self._failures += 1
        delay = self._policy.delay(
            self._effect,
            error,
            failures=self._failures,
            waited=self._waited,
            jitter=random.random(),  # noqa: S311 - jitter, not used for security
        )
        if delay is None or (self._deadline is not None and self._now() + delay >= self._deadline):
            raise error
        self._waited += delay
        await asyncio.sleep(delay)
