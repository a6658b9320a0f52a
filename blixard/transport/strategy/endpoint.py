"""An Endpoint that sends each call over the most preferred transport that works."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import Generic, TypeVar

from blixard.model.base import Value
from blixard.model.transport import TransportKind
from blixard.schema.methods import Method
from blixard.transport.calls import check_body, check_inputs
from blixard.transport.endpoint import Endpoint
from blixard.transport.integers import check_integers
from blixard.transport.strategy.links import Links
from blixard.transport.strategy.silence import unless_silent
from blixard.transport.strategy.trip import Trip
from blixard.transport.unreachable import Unreachable

T = TypeVar("T")


class ChoosingEndpoint:
    """Calls one node over the transport that the strategy selects.

    If a transport fails during a call, the call is retried on the next transport when that is safe.
    Otherwise the caller gets the error, and the next call uses the other transport.

    :param over: returns the endpoint for a transport. Called once per transport that is used.
    """

    def __init__(self, links: Links, over: Callable[[TransportKind], Endpoint]) -> None:
        self._links = links
        self._over = over
        self._used: dict[TransportKind, Endpoint] = {}

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - named by Endpoint
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """As Endpoint.unary."""
        check_body(method, body)
        check_integers(request)
        sent = None if body is None else _Taken(body)
        trip = Trip(self._links, method, request_id=request_id, seconds=timeout)
        while True:
            attempt = await trip.attempt()
            endpoint = self._endpoint(attempt.link.kind)
            try:
                with attempt:
                    reply = endpoint.unary(
                        method, request, request_id=request_id, timeout=trip.seconds(), body=sent
                    )
                    if trip.repeatable(streamed=sent is not None):
                        return await unless_silent(attempt.link, reply)
                    return await reply
            except Unreachable as error:
                if not trip.goes_on(error, streamed=sent is not None and sent.begun):
                    raise

    async def stream(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - named by Endpoint
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """As Endpoint.stream."""
        check_inputs(method, inputs)
        check_integers(request)
        sent = None if inputs is None else _Taken(inputs)
        trip = Trip(self._links, method, request_id=request_id, seconds=timeout)
        given = False
        while True:
            attempt = await trip.attempt()
            items = self._endpoint(attempt.link.kind).stream(
                method, request, request_id=request_id, timeout=trip.seconds(), inputs=sent
            )
            try:
                with attempt:
                    async with aclosing(items):
                        async for item in items:
                            attempt.answered()
                            given = True
                            yield item
                return
            except Unreachable as error:
                if not trip.goes_on(error, streamed=given or (sent is not None and sent.begun)):
                    raise

    async def close(self) -> None:
        """As Endpoint.close. The transports' health state remains in `links`."""
        for endpoint in self._used.values():
            await endpoint.close()

    def _endpoint(self, kind: TransportKind) -> Endpoint:
        if (used := self._used.get(kind)) is None:
            used = self._used[kind] = self._over(kind)
        return used


class _Taken(Generic[T]):
    """Wraps a caller's items and records whether reading began, which rules out a retry."""

    def __init__(self, items: AsyncIterator[T]) -> None:
        self._items = items
        self.begun = False

    def __aiter__(self) -> AsyncIterator[T]:
        return self

    async def __anext__(self) -> T:
        self.begun = True
        return await anext(self._items)
