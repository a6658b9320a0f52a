"""Keeps a call from running as admin on the Unix socket of a daemon that ignores tokens there."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import BY_KEY, Method
from blixard.transport.calls import deadline_after, seconds_until
from blixard.transport.endpoint import Endpoint
from blixard.transport.unreachable import Unreachable

_WHO_AM_I = BY_KEY["TokenService/WhoAmI"]


class TokenCheckedEndpoint:
    """An Endpoint that asks for the caller's identity before the first call.

    Daemons up to 0.19.0 serve every call on a Unix socket as admin, whatever token it has.
    """

    def __init__(self, wire: Endpoint, address: str) -> None:
        self._wire = wire
        self._address = address
        self._token_applies = False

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
        left = await self._check(timeout)
        return await self._wire.unary(
            method, request, request_id=request_id, timeout=left, body=body
        )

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
        left = await self._check(timeout)
        items = self._wire.stream(
            method, request, request_id=request_id, timeout=left, inputs=inputs
        )
        async with aclosing(items):
            async for item in items:
                yield item

    async def close(self) -> None:
        """Close all connections and cancel the calls in progress."""
        await self._wire.close()

    async def _check(self, seconds: float | None) -> float | None:
        """Return the seconds that are left for the call.

        :raises BlixardError: FAILED_PRECONDITION if the daemon ignores the token.
        """
        if self._token_applies:
            return seconds
        deadline = deadline_after(seconds)
        try:
            reply = await self._wire.unary(_WHO_AM_I, r.WhoAmIRequest(), timeout=seconds)
        except BlixardError as error:
            # A daemon denies nothing to the socket's own identity, so it has used the token.
            if error.code is not Code.PERMISSION_DENIED or isinstance(error, Unreachable):
                raise
        else:
            assert isinstance(reply, r.WhoAmIReply)
            if reply.kind == "unix":
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"blixardd {reply.version} at {self._address} would ignore the token, and run "
                    "the call as admin: upgrade that node, use its https endpoint, or give no "
                    "token",
                )
        self._token_applies = True
        return seconds_until(deadline)
