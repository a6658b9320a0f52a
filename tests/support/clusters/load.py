"""Clients that keep writing and reading while a test disrupts members of the cluster.

    async with Load(wires) as load:          # an endpoint for each member, by name
        await load.goes_on()                 # each client completes a few more rounds
        load.asked.remove("n1")              # stop sending calls to n1
        ...
    await load.check(client)                 # no acknowledged write is lost

Each client reads its writes back through an independently chosen member. A call is retried at any
member in `targets` until it is answered. Any other failure fails the test.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import AsyncExitStack
from typing import Self

from blixard.client.aio import AsyncClient
from blixard.client.retry import RetryPolicy
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Method
from blixard.transport.endpoint import Endpoint

TIMEOUT_SECONDS = 300
ATTEMPT_SECONDS = 10.0  # a powered-off member does not reset its connections
CLIENTS = 3
ROUNDS = 5


class Load:
    """An async context manager that runs the clients, and waits for their last calls on exit."""

    def __init__(self, endpoints: Mapping[str, Endpoint]) -> None:
        self._endpoints = endpoints
        self.targets = list(endpoints)
        """The members that receive calls."""
        self._tag = random.randbytes(3).hex()  # distinguishes this load from earlier loads
        self._rounds = [0] * CLIENTS
        self._stopping = False
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            for wire in self._endpoints.values():
                stack.push_async_callback(wire.close)
            tasks = await stack.enter_async_context(asyncio.TaskGroup())
            for number in range(CLIENTS):
                tasks.create_task(self._run_client(number))
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *exc: object) -> None:
        self._stopping = True
        await self._stack.__aexit__(*exc)  # type: ignore[arg-type]

    async def wait_for_rounds(self, rounds: int = ROUNDS) -> None:
        """Wait until each client has completed `rounds` more rounds."""
        wanted = [done + rounds for done in self._rounds]
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while any(done < least for done, least in zip(self._rounds, wanted, strict=True)):
                await asyncio.sleep(0.05)

    async def check(self, client: AsyncClient) -> None:
        """Assert that the cluster has exactly the acknowledged writes of this load."""
        names = [token.name for token in await client.tokens() if token.name.startswith(self._tag)]
        assert sorted(names) == sorted(
            self._mark(number, done)
            for number, rounds in enumerate(self._rounds)
            for done in range(1, rounds + 1)
        )

    async def set_up(self, client: AsyncClient, number: int) -> None:
        """Create the resources that a client works on. A hook for subclasses."""

    async def run_round(
        self, writer: AsyncClient, other: AsyncClient, number: int, mark: str
    ) -> None:
        """Write through one client and read through the other. `mark` is unique per round."""
        await writer.create_token(mark, Role.VIEWER)
        assert mark in {token.name for token in await other.tokens()}

    async def _run_client(self, number: int) -> None:
        writer, other = (_client(_RandomEndpoint(self._endpoints, self.targets)) for _ in range(2))
        await self.set_up(writer, number)
        while not self._stopping:
            await self.run_round(
                writer, other, number, self._mark(number, self._rounds[number] + 1)
            )
            self._rounds[number] += 1

    def _mark(self, number: int, done: int) -> str:
        return f"{self._tag}-{number}-{done}"


def _client(endpoint: Endpoint) -> AsyncClient:
    patient = RetryPolicy(attempts=10_000, longest_delay=1, budget=TIMEOUT_SECONDS)
    return AsyncClient(wire=endpoint, retry=patient, timeout=TIMEOUT_SECONDS)


class _RandomEndpoint:
    """An `Endpoint` that sends each attempt to a random member."""

    def __init__(self, endpoints: Mapping[str, Endpoint], targets: list[str]) -> None:
        self._endpoints = endpoints
        self._targets = targets

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """See `Endpoint`."""
        assert timeout is not None
        name = random.choice(self._targets)
        try:
            return await self._endpoints[name].unary(
                method, request, request_id=request_id, timeout=min(timeout, ATTEMPT_SECONDS)
            )
        except BlixardError as error:
            if error.code is Code.DEADLINE_EXCEEDED:
                raise BlixardError(Code.UNAVAILABLE, f"{name} says nothing") from error
            raise

    def stream(self, method: Method, request: Value, **options: object) -> AsyncGenerator[Value]:
        """See `Endpoint`; the clients make no such calls."""
        raise AssertionError(method)

    async def close(self) -> None:
        """Do nothing, because the Load owns the endpoints."""
