"""The API server limits what its clients can occupy, and lets their calls finish at a shutdown."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

import grpc
import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.schema import convert
from blixard.schema.methods import method
from blixard.services.base.call import Call
from blixard.transport.grpc import GrpcServer
from blixard.transport.limits import MIB, Limits
from tests.support.samples import sample
from tests.support.security.certificates import certificates
from tests.support.tasks import start_task
from tests.support.transport.scripted_dispatcher import TOKEN, ScriptedDispatcher
from tests.support.unix import short_directory
from tests.support.waiting import until

LIST = "/blixard.v1.VmService/ListVms"
STATUS = "/blixard.v1.VmService/GetVmStatus"
CONSOLE = "/blixard.v1.VmService/ReadVmConsole"
AUTHORIZATION = (("authorization", f"Bearer {TOKEN}"),)
Status = grpc.StatusCode


class Api(NamedTuple):
    server: GrpcServer
    dispatcher: ScriptedDispatcher
    channel: Any

    async def status(self, path: str = LIST, request: bytes = b"", **options: Any) -> Any:
        """Make a unary call with the token, and return its status."""
        options.setdefault("metadata", AUTHORIZATION)
        return await self.channel.unary_unary(path)(request, **options).code()


@asynccontextmanager
async def serving(**limits: Any) -> AsyncIterator[Api]:
    pems, dispatcher = certificates(), ScriptedDispatcher()
    server = GrpcServer(dispatcher, limits=Limits(**limits))
    port = await server.listen_tls("127.0.0.1", 0, certificate=pems.server, key=pems.key)
    credentials = grpc.ssl_channel_credentials(pems.ca)
    # Without probing, the client's window stays small, so that an unread reply stays unsent.
    options = (("grpc.http2.bdp_probe", 0),)
    try:
        async with grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials, options) as channel:
            yield Api(server, dispatcher, channel)
    finally:
        await server.close(0.1)


def hold_list_calls(dispatcher: ScriptedDispatcher) -> tuple[asyncio.Event, asyncio.Event]:
    """Return the event that a call of ListVms sets, and the event for which it then waits."""
    begun, release = asyncio.Event(), asyncio.Event()

    async def held(call: Call) -> Value:
        begun.set()
        await release.wait()
        return r.ListVmsReply()

    dispatcher.on_unary(method("VmService", "ListVms"), held)
    return begun, release


@pytest.mark.parametrize("compression", list(grpc.Compression))
async def test_requests_are_limited_by_their_uncompressed_size(compression: Any) -> None:
    async with serving(max_request_bytes=50_000) as api:
        for length, expected in ((49_000, Status.OK), (51_000, Status.RESOURCE_EXHAUSTED)):
            request = convert.encode(r.GetVmStatusRequest(name="x" * length))
            assert await api.status(STATUS, request, compression=compression) is expected
        assert len(api.dispatcher.calls) == 1


async def test_oversized_metadata_fails_only_its_call() -> None:
    async with serving() as api:
        for length, is_served in ((40_000, False), (30_000, True)):
            status = await api.status(metadata=(*AUTHORIZATION, ("long", "x" * length)))
            assert (status is Status.OK) == is_served


@pytest.mark.parametrize("path", [LIST, CONSOLE])
async def test_call_without_a_token_is_rejected_before_its_request_arrives(path: str) -> None:
    async with serving(read_seconds=3600) as api:
        assert await api.channel.stream_stream(path)(timeout=60).code() is Status.UNAUTHENTICATED


@pytest.mark.parametrize("path", [LIST, CONSOLE])
async def test_request_that_never_arrives_times_out(path: str) -> None:
    async with serving(read_seconds=0.05) as api:
        call = api.channel.stream_stream(path)(metadata=AUTHORIZATION, timeout=60)
        assert "timed out reading the request" in await call.details()


@pytest.mark.parametrize("path", [STATUS, CONSOLE])
async def test_unread_reply_counts_against_the_clients_memory_until_its_call_ends(
    path: str,
) -> None:
    async def large_reply(call: Call) -> Value:
        return replace(sample(r.VmReply), warnings=("x" * 2 * MIB,))

    async def large_item(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=bytes(2 * MIB))

    async with serving(max_caller_memory_bytes=MIB) as api:
        api.dispatcher.on_unary(method("VmService", "GetVmStatus"), large_reply)
        api.dispatcher.on_stream(method("VmService", "ReadVmConsole"), large_item)
        for _ in range(2):
            read = api.channel.unary_stream(path)(b"", metadata=AUTHORIZATION)
            assert len([item async for item in read]) == 1
            await until(api.status, holds=lambda status: status is Status.OK)
        unread = api.channel.unary_stream(path)(b"", metadata=AUTHORIZATION)
        await until(api.status, holds=lambda status: status is Status.RESOURCE_EXHAUSTED)
        unread.cancel()
        await until(api.status, holds=lambda status: status is Status.OK)


async def test_running_calls_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.transport.grpc.server.CALLS_MAX", 1)
    async with serving() as api:
        begun, release = hold_list_calls(api.dispatcher)
        held = start_task(api.status())
        await begun.wait()
        for _ in range(3):
            assert await api.status(STATUS) is Status.RESOURCE_EXHAUSTED
        release.set()
        assert await held is Status.OK
        await until(api.status, holds=lambda status: status is Status.OK)


async def test_shutdown_lets_calls_finish() -> None:
    async with serving() as api:
        begun, release = hold_list_calls(api.dispatcher)
        held = start_task(api.status())
        await begun.wait()
        closing = start_task(api.server.close(60))
        # Do not poll with calls: grpc can hold one that races with the stop for the grace period.
        await api.channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
        assert await api.status(STATUS) is not Status.OK
        release.set()
        assert await held is Status.OK
        await closing


async def test_call_has_the_address_of_its_client() -> None:
    async with serving() as api:
        await api.status()
        assert [call.address for call in api.dispatcher.calls] == ["127.0.0.1"]


async def test_socket_path_may_have_the_special_characters_of_a_url() -> None:
    with short_directory() as folder:
        server, path = GrpcServer(ScriptedDispatcher()), folder / "a b%41?#" / "grpc.sock"
        await server.listen_unix(path)
        (folder / "link").symlink_to(path)
        async with grpc.aio.insecure_channel(f"unix:{folder / 'link'}") as channel:
            assert await channel.unary_unary(LIST)(b"").code() is Status.OK
        await server.close(0.1)
