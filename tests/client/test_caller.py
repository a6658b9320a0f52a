"""Retries of streams and local calls, with failures injected by a scripted endpoint."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from dataclasses import replace

import pytest

from blixard.client.caller import Caller
from blixard.client.retry import RetryPolicy
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import ConsoleChunk, HealthCheckReply, HealthCheckRequest
from blixard.schema.methods import Effect, Method, method

UNAVAILABLE = BlixardError(Code.UNAVAILABLE, "the connection broke")
CONSOLE = method("VmService", "ReadVmConsole")
IMPORT = method("VmImageService", "ShareVmImage")
HEALTH = method("ClusterService", "HealthCheck")
POLICY = RetryPolicy(attempts=4, first_delay=0.001, longest_delay=0.001)


class ScriptedEndpoint:
    """An Endpoint that plays one script per attempt: values to return and errors to raise."""

    def __init__(self, *attempts: Sequence[Value | BlixardError]) -> None:
        self._attempts = list(attempts)
        self.request_ids: list[str] = []
        self.closed_streams = 0

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        self.request_ids.append(request_id)
        (step,) = self._attempts.pop(0)
        if isinstance(step, BlixardError):
            raise step
        return step

    async def stream(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        self.request_ids.append(request_id)
        try:
            for step in self._attempts.pop(0):
                if isinstance(step, BlixardError):
                    raise step
                yield step
        finally:
            self.closed_streams += 1

    async def close(self) -> None:
        return None


def chunk(data: bytes) -> ConsoleChunk:
    return ConsoleChunk(data=data)


async def collect(endpoint: ScriptedEndpoint, row: Method) -> list[Value]:
    return [item async for item in Caller(endpoint, POLICY).stream(row, HealthCheckRequest())]


async def test_stream_that_never_started_is_retried_with_the_same_id() -> None:
    endpoint = ScriptedEndpoint([UNAVAILABLE], [UNAVAILABLE], [chunk(b"a"), chunk(b"b")])
    assert await collect(endpoint, CONSOLE) == [chunk(b"a"), chunk(b"b")]
    assert (len(endpoint.request_ids), len(set(endpoint.request_ids))) == (3, 1)
    assert endpoint.closed_streams == 3


async def test_read_stream_that_fails_midway_is_not_retried() -> None:
    endpoint = ScriptedEndpoint([chunk(b"a"), UNAVAILABLE], [chunk(b"a")])
    items = Caller(endpoint, POLICY).stream(CONSOLE, HealthCheckRequest())
    assert await anext(items) == chunk(b"a")
    with pytest.raises(BlixardError, match="broke"):
        await anext(items)
    assert len(endpoint.request_ids) == 1


async def test_replicated_stream_that_fails_midway_is_retried() -> None:
    endpoint = ScriptedEndpoint([chunk(b"a"), UNAVAILABLE], [chunk(b"b")])
    assert await collect(endpoint, IMPORT) == [chunk(b"a"), chunk(b"b")]
    assert len(set(endpoint.request_ids)) == 1


async def test_closing_a_stream_closes_the_endpoints_stream() -> None:
    endpoint = ScriptedEndpoint([chunk(b"a"), chunk(b"b")])
    items = Caller(endpoint, POLICY).stream(CONSOLE, HealthCheckRequest())
    await anext(items)
    await items.aclose()
    assert endpoint.closed_streams == 1


@pytest.mark.parametrize(("effect", "attempts"), [(Effect.READ, 2), (Effect.LOCAL, 1)])
async def test_local_calls_are_not_retried(effect: Effect, attempts: int) -> None:
    endpoint = ScriptedEndpoint([UNAVAILABLE], [HealthCheckReply()])
    caller = Caller(endpoint, POLICY)
    row = replace(HEALTH, effect=effect)
    if attempts == 1:
        with pytest.raises(BlixardError, match="broke"):
            await caller.unary(row, HealthCheckRequest())
    else:
        assert await caller.unary(row, HealthCheckRequest()) == HealthCheckReply()
    assert len(endpoint.request_ids) == attempts


async def test_a_given_request_id_is_used() -> None:
    endpoint = ScriptedEndpoint([HealthCheckReply()])
    await Caller(endpoint, POLICY).unary(HEALTH, HealthCheckRequest(), request_id="mine")
    assert endpoint.request_ids == ["mine"]
