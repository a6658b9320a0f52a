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
from blixard.transport.strategy.attempts import CallAttempts
from blixard.transport.strategy.links import NodeLinks
from blixard.transport.strategy.liveness import await_while_reachable
from blixard.transport.unreachable import Unreachable

T = TypeVar("T")


class FallbackEndpoint:
    """Calls one node over the transport that the strategy selects.

    If a transport fails during a call, the call is retried on the next transport when that is safe.
    Otherwise the caller gets the error, and the next call uses the other transport.

    :param open_endpoint: returns the endpoint for a transport. Called once for each transport and
        address that is used.
    """

    def __init__(
        self, links: NodeLinks, open_endpoint: Callable[[TransportKind], Endpoint]
    ) -> None:
        self._links = links
        self._open_endpoint = open_endpoint
        self._endpoints: dict[tuple[TransportKind, str], Endpoint] = {}

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - named by Endpoint
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """Run a unary or upload call and return the reply."""
        check_body(method, body)
        check_integers(request)
        sent = None if body is None else _TrackedInput(body)
        attempts = CallAttempts(self._links, method, request_id=request_id, seconds=timeout)
        while True:
            attempt = await attempts.next_attempt()
            endpoint = self._endpoint(attempt.link.kind, attempts.address)
            try:
                with attempt:
                    reply = endpoint.unary(
                        method,
                        request,
                        request_id=request_id,
                        timeout=attempts.seconds_left(),
                        body=sent,
                    )
                    if attempts.can_retry(streamed=sent is not None):
                        return await await_while_reachable(attempt.link, reply)
                    return await reply
            except Unreachable as error:
                streamed = sent is not None and sent.started
                if not await attempts.should_retry(error, streamed=streamed):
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
        """Run a streaming call and yield its replies."""
        check_inputs(method, inputs)
        check_integers(request)
        sent = None if inputs is None else _TrackedInput(inputs)
        attempts = CallAttempts(self._links, method, request_id=request_id, seconds=timeout)
        yielded = False
        while True:
            attempt = await attempts.next_attempt()
            items = self._endpoint(attempt.link.kind, attempts.address).stream(
                method, request, request_id=request_id, timeout=attempts.seconds_left(), inputs=sent
            )
            try:
                with attempt:
                    async with aclosing(items):
                        async for item in items:
                            attempt.record_reply()
                            yielded = True
                            yield item
                return
            except Unreachable as error:
                if not await attempts.should_retry(
                    error, streamed=yielded or (sent is not None and sent.started)
                ):
                    raise

    async def close(self) -> None:
        """Close the endpoints. The transports' health state remains in `links`."""
        for endpoint in self._endpoints.values():
            await endpoint.close()

    def _endpoint(self, kind: TransportKind, address: str) -> Endpoint:
        if (endpoint := self._endpoints.get((kind, address))) is None:
            endpoint = self._endpoints[kind, address] = self._open_endpoint(kind)
        return endpoint


class _TrackedInput(Generic[T]):
    """Wraps a caller's items and records whether reading began, which rules out a retry."""

    def __init__(self, items: AsyncIterator[T]) -> None:
        self._items = items
        self.started = False

    def __aiter__(self) -> AsyncIterator[T]:
        return self

    async def __anext__(self) -> T:
        self.started = True
        return await anext(self._items)
