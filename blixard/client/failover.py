"""Combines several endpoints into one, failing over to the next when an endpoint is unreachable."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing, suppress

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.client.directory import Directory
from blixard.client.discovery.found import Search
from blixard.client.discovery.members import ask_members
from blixard.client.discovery.search import search
from blixard.client.grammar import Address
from blixard.client.preference import Preference
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Effect, Method, method
from blixard.transport.calls import deadline_after, seconds_until
from blixard.transport.endpoint import Endpoint
from blixard.transport.unreachable import Unreachable

MEMBERS_SECONDS = 60.0
"""Minimum interval between refreshes of the member list."""

_PROBE = method("ClusterService", "HealthCheck")


class Failover:
    """A transport that fails over among API endpoints, and prefers the most recent responder.

    A call that is safe to repeat is tried at each endpoint in turn, under the same request ID,
    until an endpoint responds. A call is not safe to repeat if it streams data to the node, or acts
    on a single node (`Effect.LOCAL`). Such a call is sent only once, to an endpoint that has
    already responded. If there is none, a health check finds a working endpoint first.

    :param open_wire: creates the client for one endpoint, which connects on first use.
    :param ask_members: whether to ask a responding node periodically for the other members, so that
        the client survives the loss of the configured endpoints.
    :raises BlixardError: any error from `open_wire`.
    """

    def __init__(
        self,
        addresses: Sequence[Address],
        open_wire: Callable[[Address], Endpoint],
        *,
        search: Search = search,
        ask_members: bool = False,
    ) -> None:
        self._directory = Directory(addresses, search)
        self._preference = Preference()
        self._open_transport = open_wire
        self._transports = {address: open_wire(address) for address in self._directory.known}
        self._discovers_members = ask_members
        self._refreshed_at = -math.inf
        self._refresh_task: asyncio.Task[None] | None = None

    @property
    def addresses(self) -> Sequence[Address]:
        """The known endpoints, in the order in which they would be tried."""
        return self._preference.order(self._directory.known)

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - required by the Endpoint protocol
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """Make a call with a single reply, at the first endpoint that can serve it."""
        deadline = deadline_after(timeout)
        failures: list[BlixardError] = []
        repeatable = method.effect is not Effect.LOCAL and body is None
        for address in await self._candidates(deadline, retryable=repeatable):
            try:
                reply = await self._transport_for(address).unary(
                    method,
                    request,
                    request_id=request_id,
                    timeout=seconds_until(deadline),
                    body=body,
                )
            except BlixardError as error:
                failures.append(self._raise_unless_retryable(address, error))
            else:
                self._record_reply(address)
                return reply
        raise summary(failures)

    async def stream(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - required by the Endpoint protocol
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """Make a streaming call. A stream that fails after its first item does not fail over."""
        deadline = deadline_after(timeout)
        failures: list[BlixardError] = []
        repeatable = method.effect is not Effect.LOCAL and inputs is None
        for address in await self._candidates(deadline, retryable=repeatable):
            started = False
            try:
                items = self._transport_for(address).stream(
                    method,
                    request,
                    request_id=request_id,
                    timeout=seconds_until(deadline),
                    inputs=inputs,
                )
                async with aclosing(items):
                    async for item in items:
                        if not started:
                            self._record_reply(address)
                        started = True
                        yield item
            except BlixardError as error:
                failures.append(self._raise_unless_retryable(address, error))
                if started:
                    raise
            else:
                return
        raise summary(failures)

    async def close(self) -> None:
        """Stop refreshing the member list, and close all transports."""
        if self._refresh_task is not None:
            await cancel_and_wait(self._refresh_task)
        for transport in self._transports.values():
            await transport.close()

    async def _candidates(self, deadline: float | None, *, retryable: bool) -> Sequence[Address]:
        """Return the endpoints to try for a call, in order."""
        order = self._preference.order(await self._directory.endpoints())
        if retryable or len(order) == 1:
            return order
        if not self._preference.certain:
            await self.unary(_PROBE, r.HealthCheckRequest(), timeout=seconds_until(deadline))
        return self._preference.order(order)[:1]

    def _transport_for(self, address: Address) -> Endpoint:
        if address not in self._transports:
            self._transports[address] = self._open_transport(address)
        return self._transports[address]

    def _record_reply(self, address: Address) -> None:
        """Record that an endpoint responded, and refresh the member list from it if that is due."""
        self._preference.answered(address)
        now = asyncio.get_running_loop().time()
        if (
            self._discovers_members
            and not address.is_unix
            and now >= self._refreshed_at + MEMBERS_SECONDS
        ):
            self._refreshed_at = now
            self._refresh_task = spawn(
                self._refresh_members(address), name="members", on_failure=lambda _: None
            )

    async def _refresh_members(self, address: Address) -> None:
        with suppress(BlixardError):  # the token may lack permission to list members
            self._directory.told(await ask_members(address, self._transport_for(address)))

    def _raise_unless_retryable(self, address: Address, error: BlixardError) -> BlixardError:
        """Return `error` if another endpoint might succeed; otherwise raise it."""
        denied = error.code is Code.PERMISSION_DENIED and address.is_unix
        try_next = error.code is Code.UNAVAILABLE or error.field == "endpoint" or denied
        if try_next or error.code is Code.DEADLINE_EXCEEDED:
            self._preference.failed(address)
        if try_next:
            return error
        raise error


def summary(failures: Sequence[BlixardError]) -> BlixardError:
    """Combine the errors of all endpoints into one error."""
    if len(failures) == 1:
        return failures[0]
    waits = [error.retry_after for error in failures if error.retry_after is not None]
    codes = {error.code for error in failures}
    reasons = {error.reason for error in failures}
    all_unreachable = all(isinstance(error, Unreachable) for error in failures)
    return (Unreachable if all_unreachable else BlixardError)(
        codes.pop() if len(codes) == 1 else Code.UNAVAILABLE,
        "no endpoint could serve the call: " + "; ".join(error.message for error in failures),
        retry_after=min(waits) if waits else None,
        reason=reasons.pop() if len(reasons) == 1 else "",
    )
