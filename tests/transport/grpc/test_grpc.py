"""Behavior specific to gRPC: third-party clients, upload frames, health, reflection and TLS."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf import descriptor_pb2
from google.rpc import error_details_pb2 as details
from google.rpc import status_pb2
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema import convert
from blixard.schema.descriptors import message_class
from blixard.schema.methods import METHODS, method
from blixard.services.base.call import Call
from blixard.transport.grpc import GrpcClient, GrpcServer
from tests.support.security.certificates import certificates
from tests.support.tasks import start_task
from tests.support.transport.scripted_dispatcher import TOKEN, ScriptedDispatcher
from tests.support.unix import short_directory

LIST = "/blixard.v1.VmService/ListVms"
UPLOAD = "/blixard.v1.VmImageService/UploadVmImage"
CONSOLE = "/blixard.v1.VmService/ReadVmConsole"


@dataclass
class ServerAndChannel:
    dispatcher: ScriptedDispatcher
    channel: Any
    folder: Path


@pytest.fixture
def folder() -> Iterator[Path]:
    with short_directory() as path:
        yield path


@pytest.fixture
async def rig(folder: Path) -> AsyncIterator[ServerAndChannel]:
    """A server on a Unix socket and a plain grpc channel, as a third-party client would use."""
    dispatcher = ScriptedDispatcher()
    server = GrpcServer(dispatcher)
    await server.listen_unix(folder / "grpc.sock")
    async with grpc.aio.insecure_channel(f"unix:{folder / 'grpc.sock'}") as channel:
        yield ServerAndChannel(dispatcher, channel, folder)
    await server.close(0.5)


def frame(**fields: Any) -> bytes:
    return message_class("UploadVmImageFrame")(**fields).SerializeToString()


def request_frame() -> bytes:
    return frame(request=convert.to_message(r.UploadVmImageRequest(name="x")))


async def upload(rig: ServerAndChannel, *frames: bytes) -> Any:
    async def all_frames() -> AsyncIterator[bytes]:
        for item in frames:
            yield item

    return await rig.channel.stream_unary(UPLOAD)(all_frames())


async def test_garbage_is_an_invalid_argument(rig: ServerAndChannel) -> None:
    for attempt in (rig.channel.unary_unary(LIST)(b"\xff\xff"), upload(rig, b"\xff\xff")):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await attempt
        assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert dict(caught.value.trailing_metadata())["blixard-code"] == "invalid_argument"
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await rig.channel.unary_stream(CONSOLE)(b"\xff\xff").read()
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert rig.dispatcher.calls == []


async def test_error_details_are_in_the_status_and_trailing_metadata(rig: ServerAndChannel) -> None:
    async def fail(call: Call) -> Value:
        raise BlixardError(Code.CONFLICT, "changed: read again", field="spec.ü", retry_after=0.25)

    rig.dispatcher.on_unary(method("VmService", "ListVms"), fail)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await rig.channel.unary_unary(LIST)(b"")
    assert caught.value.code() is grpc.StatusCode.ABORTED
    assert caught.value.details() == "changed: read again"
    trailing = dict(caught.value.trailing_metadata())
    assert trailing["blixard-code"] == "conflict"
    assert trailing["blixard-field"] == "spec.%C3%BC"
    assert trailing["blixard-retry-after"] == "0.25"


async def test_longest_error_fits_the_default_metadata_limit(rig: ServerAndChannel) -> None:
    async def fail(call: Call) -> Value:
        raise BlixardError(Code.CONFLICT, "😀" * 50_000, field="ü" * 50_000)

    rig.dispatcher.on_unary(method("VmService", "ListVms"), fail)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await rig.channel.unary_unary(LIST)(b"")
    assert caught.value.code() is grpc.StatusCode.ABORTED
    assert caught.value.details().startswith("😀😀")
    assert caught.value.details().endswith("😀…")


@pytest.mark.parametrize(
    ("frames", "code", "expected"),
    [
        ((), grpc.StatusCode.INVALID_ARGUMENT, "first frame of an upload must contain the request"),
        (
            (frame(data=b"x"),),
            grpc.StatusCode.INVALID_ARGUMENT,
            "first frame of an upload must contain the request",
        ),
        (
            (request_frame(), request_frame()),
            grpc.StatusCode.INVALID_ARGUMENT,
            "only the first frame",
        ),
        ((request_frame(), frame(data=b"x")), grpc.StatusCode.UNAVAILABLE, "without the empty"),
        ((request_frame(),), grpc.StatusCode.UNAVAILABLE, "without the empty"),
    ],
)
async def test_misordered_or_truncated_upload_frames_are_rejected(
    frames: tuple[bytes, ...], code: Any, expected: str, rig: ServerAndChannel
) -> None:
    with pytest.raises(grpc.aio.AioRpcError, match=expected) as caught:
        await upload(rig, *frames)
    assert caught.value.code() is code


async def test_third_party_client_can_upload(rig: ServerAndChannel) -> None:
    assert await upload(rig, request_frame(), frame(data=b"x"), frame())
    (call,) = rig.dispatcher.calls
    assert call.request == r.UploadVmImageRequest(name="x")


async def test_unknown_service_is_unimplemented(rig: ServerAndChannel) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await rig.channel.unary_unary("/other.v1.Service/Do")(b"")
    assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


async def test_health_follows_readiness(rig: ServerAndChannel) -> None:
    stub = health_pb2_grpc.HealthStub(rig.channel)
    ask = health_pb2.HealthCheckRequest
    serving = health_pb2.HealthCheckResponse.SERVING
    for name in ("", "blixard.v1.VmService"):
        assert (await stub.Check(ask(service=name))).status == serving
    watch = stub.Watch(ask())
    assert (await watch.read()).status == serving
    rig.dispatcher.not_ready = "no leader"
    assert (await stub.Check(ask())).status == health_pb2.HealthCheckResponse.NOT_SERVING
    async with asyncio.timeout(60):
        assert (await watch.read()).status == health_pb2.HealthCheckResponse.NOT_SERVING
        rig.dispatcher.not_ready = ""
        assert (await watch.read()).status == serving
    watch.cancel()
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await stub.Check(ask(service="nope"))
    assert caught.value.code() is grpc.StatusCode.NOT_FOUND


async def reflect(channel: Any, **question: Any) -> Any:
    stub = reflection_pb2_grpc.ServerReflectionStub(channel)
    call = stub.ServerReflectionInfo(iter([reflection_pb2.ServerReflectionRequest(**question)]))
    return await call.read()


async def test_reflection_shows_every_method_with_its_types(rig: ServerAndChannel) -> None:
    listed = await reflect(rig.channel, list_services="")
    names = {service.name for service in listed.list_services_response.service}
    assert {f"blixard.v1.{row.service}" for row in METHODS} < names
    assert {"grpc.health.v1.Health", "grpc.reflection.v1alpha.ServerReflection"} < names
    for name in names:
        shown = await reflect(rig.channel, file_containing_symbol=name)
        assert shown.file_descriptor_response.file_descriptor_proto, name
    for row in METHODS:
        for kind in (row.request, row.reply):
            shown = await reflect(rig.channel, file_containing_symbol=f"blixard.v1.{kind.__name__}")
            files = [
                descriptor_pb2.FileDescriptorProto.FromString(data)
                for data in shown.file_descriptor_response.file_descriptor_proto
            ]
            assert kind.__name__ in {m.name for file in files for m in file.message_type}
    missing = await reflect(rig.channel, file_containing_symbol="blixard.v1.Nope")
    assert missing.error_response.error_code == grpc.StatusCode.NOT_FOUND.value[0]


async def test_reflection_v1_finds_a_method_by_its_name(rig: ServerAndChannel) -> None:
    ask = rig.channel.stream_stream(
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        reflection_pb2.ServerReflectionRequest.SerializeToString,
        reflection_pb2.ServerReflectionResponse.FromString,
    )
    symbols = ("blixard.v1.VmService.ListVms", "google.rpc.BadRequest", "blixard.v1.VmService.No")
    questions = [reflection_pb2.ServerReflectionRequest(file_containing_symbol=s) for s in symbols]
    method_, details, missing = [answer async for answer in ask(iter(questions))]
    for answer, name in ((method_, "blixard/v1/vm"), (details, "google/rpc/error_details")):
        data = answer.file_descriptor_response.file_descriptor_proto[0]
        assert descriptor_pb2.FileDescriptorProto.FromString(data).name == f"{name}.proto"
    assert missing.error_response.error_code == grpc.StatusCode.NOT_FOUND.value[0]


async def call_error(rig: ServerAndChannel, path: str) -> tuple[Any, Any]:
    """Return the error of a call and the attached google.rpc.Status."""
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await rig.channel.unary_unary(path)(b"")
    error = caught.value
    status = status_pb2.Status.FromString(error.trailing_metadata()["grpc-status-details-bin"])
    # Client libraries reject details that contradict the status of the call.
    assert (status.code, status.message) == (error.code().value[0], error.details())
    return error, status


@pytest.mark.parametrize("path", ["/blixard.v1.VmService/Nope", "/blixard.v1.Nope/ListVms"])
async def test_an_unknown_method_is_unimplemented(rig: ServerAndChannel, path: str) -> None:
    error, _ = await call_error(rig, path)
    assert error.code() is grpc.StatusCode.UNIMPLEMENTED
    assert error.trailing_metadata()["blixard-code"] == "not_found"


@pytest.mark.parametrize("message", ["größer als 3", "x" * 1400], ids=["short", "longest"])
async def test_errors_carry_google_rpc_details(rig: ServerAndChannel, message: str) -> None:
    async def refuse(call: Call) -> Value:
        raise BlixardError(Code.RESOURCE_EXHAUSTED, message, field="f" * 500, retry_after=1.5)

    rig.dispatcher.on_unary(method("VmService", "ListVms"), refuse)
    error, status = await call_error(rig, LIST)
    info, bad, retry = details.ErrorInfo(), details.BadRequest(), details.RetryInfo()
    for packed, kind in zip(status.details, (info, bad, retry), strict=True):
        assert packed.Unpack(kind)
    assert (info.reason, info.domain) == ("RESOURCE_EXHAUSTED", "blixard")
    assert [(violation.field, violation.description) for violation in bad.field_violations] == [
        ("f" * 500, message)
    ]
    assert retry.retry_delay.ToMilliseconds() == 1500
    sizes = [len(value) * 4 / 3 + 64 for _, value in error.trailing_metadata()]
    assert sum(sizes) + len(message) < 8192


async def test_health_and_reflection_require_a_token_over_tls() -> None:
    server = GrpcServer(ScriptedDispatcher())
    pems = certificates()
    port = await server.listen_tls("127.0.0.1", 0, certificate=pems.server, key=pems.key)
    credentials = grpc.ssl_channel_credentials(pems.ca)
    async with grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials) as channel:
        check = health_pb2_grpc.HealthStub(channel).Check
        ask = health_pb2.HealthCheckRequest()
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await check(ask)
        assert caught.value.code() is grpc.StatusCode.UNAUTHENTICATED
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await reflect(channel, list_services="")
        assert caught.value.code() is grpc.StatusCode.UNAUTHENTICATED
        reply = await check(ask, metadata=(("authorization", f"Bearer {TOKEN}"),))
        assert reply.status == health_pb2.HealthCheckResponse.SERVING
    await server.close(0.2)


async def test_port_in_use_is_an_error_that_names_it() -> None:
    pems = certificates()
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        server = GrpcServer(ScriptedDispatcher())
        with pytest.raises(BlixardError, match=f"127.0.0.1:{port}") as caught:
            await server.listen_tls("127.0.0.1", port, certificate=pems.server, key=pems.key)
        assert caught.value.code is Code.FAILED_PRECONDITION
        await server.close(0.1)
    first, second = GrpcServer(ScriptedDispatcher()), GrpcServer(ScriptedDispatcher())
    port = await first.listen_tls("127.0.0.1", 0, certificate=pems.server, key=pems.key)
    # Two of our own servers would share the port if SO_REUSEPORT were enabled.
    with pytest.raises(BlixardError, match=f"127.0.0.1:{port}"):
        await second.listen_tls("127.0.0.1", port, certificate=pems.server, key=pems.key)
    await first.close(0.1)
    await second.close(0.1)


async def test_certificate_is_replaced_without_dropping_calls() -> None:
    dispatcher, old, new = ScriptedDispatcher(), certificates(), certificates("Other CA")
    server, release = GrpcServer(dispatcher), asyncio.Event()
    begun = asyncio.Event()

    async def wait(call: Call) -> Value:
        begun.set()
        await release.wait()
        return r.ListVmsReply()

    dispatcher.on_unary(method("VmService", "ListVms"), wait)
    port = await server.listen_tls("127.0.0.1", 0, certificate=old.server, key=old.key)
    before = GrpcClient.tls("127.0.0.1", port, token=TOKEN, ca=old.ca)
    after = GrpcClient.tls("127.0.0.1", port, token=TOKEN, ca=new.ca)
    first = start_task(before.unary(method("VmService", "ListVms"), r.ListVmsRequest()))
    await begun.wait()
    server.present(new.server, new.key)
    second = start_task(after.unary(method("VmService", "ListVms"), r.ListVmsRequest()))
    release.set()
    await asyncio.gather(first, second)
    for client in (before, after):
        await client.close()
    await server.close(0.1)


async def test_server_of_another_ca_is_not_trusted() -> None:
    server, pems = GrpcServer(ScriptedDispatcher()), certificates("Other CA")
    port = await server.listen_tls("127.0.0.1", 0, certificate=pems.server, key=pems.key)
    client = GrpcClient.tls("127.0.0.1", port, token=TOKEN, ca=certificates().ca)
    with pytest.raises(BlixardError) as caught:
        await client.unary(method("VmService", "ListVms"), r.ListVmsRequest())
    assert caught.value.code is Code.UNAVAILABLE
    await client.close()
    await server.close(0.1)


async def test_slow_handshake_is_not_retried() -> None:
    """A relay delays the daemon's first bytes by one second."""
    server, pems = GrpcServer(ScriptedDispatcher()), certificates()
    port = await server.listen_tls("127.0.0.1", 0, certificate=pems.server, key=pems.key)
    attempts = []

    async def pipe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(65536):
            writer.write(data)
        writer.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        attempts.append(writer)
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", port)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(pipe(reader, upstream_writer))
            await asyncio.sleep(1.0)
            tasks.create_task(pipe(upstream_reader, writer))

    relay_server = await asyncio.start_server(relay, "127.0.0.1", 0)
    relay_port = relay_server.sockets[0].getsockname()[1]
    client = GrpcClient.tls("127.0.0.1", relay_port, token=TOKEN, ca=pems.ca)
    assert await client.unary(method("VmService", "ListVms"), r.ListVmsRequest()) is not None
    assert len(attempts) == 1
    await client.close()
    await server.close(0.1)
    relay_server.close()
    await relay_server.wait_closed()
