"""Passes calls to a dispatcher without a socket, with the same checks as other transports."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.schema.methods import Method
from blixard.security.principal import Principal
from blixard.services.base.call import Call, Dispatcher
from blixard.transport.calls import (
    Observer,
    check_body,
    check_inputs,
    deadline_after,
    find_method,
    null_observer,
    observe_call,
    run_stream,
    run_unary,
)
from blixard.transport.integers import check_integers

TRANSPORT_NAME = "inproc"


class InprocTransport:
    """An Endpoint for a dispatcher in this process.

    :param principal: the caller, given explicitly because there is no socket to authenticate.
    """

    def __init__(
        self, dispatcher: Dispatcher, principal: Principal, *, observer: Observer = null_observer
    ) -> None:
        self._dispatcher = dispatcher
        self._principal = principal
        self._observer = observer

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """Run a unary or upload call and return the reply."""
        with observe_call(self._observer, TRANSPORT_NAME, method.key):
            call = self._build_call(method, request, request_id, timeout, body)
            return await run_unary(self._dispatcher, call)

    async def stream(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """Run a streaming call and yield its replies."""
        with observe_call(self._observer, TRANSPORT_NAME, method.key):
            sent = None if inputs is None else _Inputs(inputs)
            call = self._build_call(method, request, request_id, timeout, None, sent)
            try:
                async with aclosing(run_stream(self._dispatcher, call)) as items:
                    async for item in items:
                        yield item
            except BlixardError:
                if sent is not None and sent.error is not None:
                    raise sent.error from None
                raise

    async def close(self) -> None:
        """Do nothing: calls in progress run in their callers' tasks."""

    def _build_call(
        self,
        method: Method,
        request: Value,
        request_id: str,
        timeout: float | None,
        body: AsyncIterator[bytes] | None,
        inputs: AsyncIterator[Value] | None = None,
    ) -> Call:
        known_method = find_method(method.key)
        check_body(known_method, body)
        check_inputs(known_method, inputs)
        check_integers(request)
        return Call(
            method=known_method,
            request=request,
            principal=self._principal,
            transport=TRANSPORT_NAME,
            request_id=request_id,
            deadline=deadline_after(timeout),
            body=body,
            inputs=inputs,
        )


class _Inputs:
    """Wraps a caller's inputs and keeps the exception that ended them."""

    def __init__(self, items: AsyncIterator[Value]) -> None:
        self._items = items
        self.error: Exception | None = None

    def __aiter__(self) -> AsyncIterator[Value]:
        return self

    async def __anext__(self) -> Value:
        try:
            item = await anext(self._items)
            check_integers(item)
        except StopAsyncIteration:
            raise
        except Exception as error:
            self.error = error
            raise
        return item
