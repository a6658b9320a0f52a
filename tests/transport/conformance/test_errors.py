"""Errors are the same on every transport: code, field, reason and retry delay."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from itertools import product

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.vm import NicSpec, VmSpec
from blixard.schema.methods import Method, method
from blixard.services.base.call import Call
from tests.transport.conformance.test_calls import CREATE, LIST, UPLOAD, body_of, no_inputs
from tests.transport.conformance.transports import Environment, OpenTransport

CONSOLE = method("VmService", "ReadVmConsole")


def is_same_error(left: BlixardError, right: BlixardError) -> bool:
    return (left.code, left.message, left.field, left.retry_after, left.reason) == (
        right.code,
        right.message,
        right.field,
        right.retry_after,
        right.reason,
    )


@pytest.mark.parametrize(
    ("field", "retry_after"),
    [("", None), ("spec.nics[1].mac", 2.5), ("spec.labels[ü%]", 0.0)],
    ids=["bare", "full", "odd"],
)
async def test_every_code_arrives_with_its_details(
    field: str, retry_after: float | None, transport: OpenTransport, env: Environment
) -> None:
    async def fail(call: Call) -> Value:
        raise error

    env.dispatcher.on_unary(CREATE, fail)
    for code in Code:
        env.clear_records()
        text = "no: 5 is too ✗ 100%\nsay less"
        error = BlixardError(code, text, field=field, retry_after=retry_after)
        with pytest.raises(BlixardError) as caught:
            await transport.endpoint.unary(CREATE, r.CreateVmRequest())
        assert is_same_error(caught.value, error), code
        assert [(key, ended) for _, key, ended in env.observed] == [(CREATE.key, code.value)]


@pytest.mark.parametrize("reason", ["", Reason.NAME_IN_USE, "added_in_a_later_version"])
async def test_reason_arrives_for_every_kind_of_call(
    reason: str, transport: OpenTransport, env: Environment
) -> None:
    error = BlixardError(Code.ALREADY_EXISTS, "the name is in use", field="name", reason=reason)
    duplex = method("VmService", "OpenVmConsole")
    items_before = 0

    async def fail(call: Call) -> Value:
        raise error

    async def fail_stream(call: Call) -> AsyncIterator[Value]:
        for _ in range(items_before):
            yield r.ConsoleChunk(data=b"x")
        raise error

    for row, body in ((CREATE, None), (UPLOAD, body_of(b"x"))):
        env.dispatcher.on_unary(row, fail)
        with pytest.raises(BlixardError) as caught:
            await transport.endpoint.unary(row, row.request(), body=body)
        assert (caught.value.code, caught.value.reason) == (error.code, reason), row.key

    # An error travels in the response status before the first item, and in the stream after it.
    for row, items_before in product((CONSOLE, duplex), (0, 1)):
        env.dispatcher.on_stream(row, fail_stream)
        inputs = no_inputs() if row is duplex else None
        received = []
        with pytest.raises(BlixardError) as caught:
            async for item in transport.endpoint.stream(row, row.request(), inputs=inputs):
                received.append(item)
        assert len(received) == items_before
        assert (caught.value.code, caught.value.reason) == (error.code, reason), row.key


async def test_error_before_the_first_stream_item_arrives(
    transport: OpenTransport, env: Environment
) -> None:
    error = BlixardError(Code.NOT_FOUND, "no such VM", field="name")

    async def fail(call: Call) -> AsyncIterator[Value]:
        raise error
        yield r.ConsoleChunk()

    env.dispatcher.on_stream(CONSOLE, fail)
    with pytest.raises(BlixardError) as caught:
        await anext(transport.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest()))
    assert is_same_error(caught.value, error)


@pytest.mark.parametrize("code", Code)
async def test_error_in_mid_stream_arrives_after_the_earlier_items(
    code: Code, transport: OpenTransport, env: Environment
) -> None:
    error = BlixardError(code, "the log is gone", field="name", retry_after=1.5)

    async def fail(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"1")
        yield r.ConsoleChunk(data=b"2")
        raise error

    env.dispatcher.on_stream(CONSOLE, fail)
    got = []
    with pytest.raises(BlixardError) as caught:
        async for item in transport.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest()):
            got.append(item)
    assert got == [r.ConsoleChunk(data=b"1"), r.ConsoleChunk(data=b"2")]
    assert is_same_error(caught.value, error)
    assert [(key, ended) for _, key, ended in env.observed] == [(CONSOLE.key, code.value)]


async def test_unexpected_exception_leaks_no_details(
    transport: OpenTransport, env: Environment
) -> None:
    async def crash(call: Call) -> Value:
        raise RuntimeError("password=hunter2")

    async def crash_late(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"1")
        raise KeyError("password=hunter2")

    env.dispatcher.on_unary(CREATE, crash)
    env.dispatcher.on_stream(CONSOLE, crash_late)
    with pytest.raises(BlixardError) as caught:
        await transport.endpoint.unary(CREATE, r.CreateVmRequest())
    assert caught.value.code is Code.INTERNAL
    assert "hunter2" not in caught.value.message
    with pytest.raises(BlixardError) as caught:
        async for _ in transport.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest()):
            continue
    assert caught.value.code is Code.INTERNAL
    assert "hunter2" not in caught.value.message
    assert await transport.endpoint.unary(LIST, r.ListVmsRequest()) is not None


async def test_long_message_keeps_its_code(transport: OpenTransport, env: Environment) -> None:
    async def fail(call: Call) -> Value:
        raise BlixardError(Code.CONFLICT, "ü€😀" * 20_000, field="name")

    env.dispatcher.on_unary(CREATE, fail)
    with pytest.raises(BlixardError) as caught:
        await transport.endpoint.unary(CREATE, r.CreateVmRequest())
    assert (caught.value.code, caught.value.field) == (Code.CONFLICT, "name")
    assert caught.value.message.startswith("ü€😀ü€😀")


@pytest.mark.parametrize(
    ("service", "name", "expected"),
    [("VmService", "ExplodeVm", "StartVm"), ("NoService", "CreateVm", "VmService")],
)
async def test_unknown_method_error_lists_the_known_names(
    service: str, name: str, expected: str, transport: OpenTransport, env: Environment
) -> None:
    row = Method(
        service=service,
        name=name,
        request=r.CreateVmRequest,
        reply=r.VmReply,
        permission="read",
        effect=CREATE.effect,
    )
    with pytest.raises(BlixardError, match=expected) as caught:
        await transport.endpoint.unary(row, r.CreateVmRequest())
    assert caught.value.code is Code.NOT_FOUND
    assert [code for _, _, code in env.observed] == ["not_found"]
    assert env.dispatcher.calls == []


@pytest.mark.parametrize(
    ("request_", "field"),
    [
        (r.CreateVmRequest(spec=VmSpec(vcpus=-1)), "spec.vcpus"),
        (r.CreateVmRequest(spec=VmSpec(memory_mib=2**64)), "spec.memory_mib"),
    ],
)
async def test_integer_outside_the_schema_range_is_rejected(
    request_: Value, field: str, transport: OpenTransport, env: Environment
) -> None:
    with pytest.raises(BlixardError) as caught:
        await transport.endpoint.unary(CREATE, request_)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
    assert env.dispatcher.calls == []


async def test_invalid_unicode_is_rejected_by_the_client(transport: OpenTransport) -> None:
    if not transport.copies_requests:
        return
    request = r.CreateVmRequest(spec=VmSpec(name="\ud800", nics=(NicSpec(),)))
    with pytest.raises(BlixardError) as caught:
        await transport.endpoint.unary(CREATE, request)
    assert caught.value.code is Code.INVALID_ARGUMENT


async def test_body_is_required_for_uploads_and_rejected_for_other_calls(
    transport: OpenTransport,
) -> None:
    with pytest.raises(BlixardError, match="does not accept a body: only uploads do"):
        await transport.endpoint.unary(CREATE, r.CreateVmRequest(), body=body_of(b"x"))
    with pytest.raises(BlixardError, match="is an upload and requires a body"):
        await transport.endpoint.unary(UPLOAD, r.UploadVmImageRequest())


async def test_error_arrives_when_an_upload_is_rejected_before_its_body_is_read(
    transport: OpenTransport, env: Environment
) -> None:
    refusal = BlixardError(Code.ALREADY_EXISTS, "there is such an image", field="name")
    sent = 0

    async def refuse(call: Call) -> Value:
        raise refusal

    async def endless() -> AsyncIterator[bytes]:
        nonlocal sent
        while True:
            sent += 1
            yield bytes(1024 * 1024)

    env.dispatcher.on_unary(UPLOAD, refuse)
    with pytest.raises(BlixardError) as caught:
        await transport.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=endless())
    assert is_same_error(caught.value, refusal)
    assert sent < 40
    assert await transport.endpoint.unary(LIST, r.ListVmsRequest()) is not None


async def test_error_arrives_when_an_upload_is_rejected_midway(
    transport: OpenTransport, env: Environment
) -> None:
    refusal = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full", retry_after=60)

    async def refuse(call: Call) -> Value:
        assert call.body is not None
        await anext(call.body)
        raise refusal

    async def endless() -> AsyncIterator[bytes]:
        while True:
            yield bytes(1024 * 1024)

    env.dispatcher.on_unary(UPLOAD, refuse)
    with pytest.raises(BlixardError) as caught:
        await transport.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=endless())
    assert is_same_error(caught.value, refusal)


async def test_a_body_that_fails_fails_the_call(transport: OpenTransport, env: Environment) -> None:
    reading, ended = asyncio.Event(), asyncio.Event()

    async def answer(call: Call) -> Value:
        assert call.body is not None
        try:
            async for _ in call.body:
                reading.set()
            return r.ImageReply(changed=True)
        finally:
            ended.set()

    async def broken() -> AsyncIterator[bytes]:
        yield b"some"
        await reading.wait()
        raise OSError("the source disk broke")

    env.dispatcher.on_unary(UPLOAD, answer)
    # In process, the handler reads the body directly, so the error counts as its own.
    expected = OSError if transport.copies_requests else BlixardError
    with pytest.raises(expected) as caught:
        await transport.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=broken())
    assert not isinstance(caught.value, ConnectionError)
    await asyncio.wait_for(ended.wait(), 60)
    assert "ok" not in [code for _, _, code in env.observed]


async def test_wrong_or_missing_token_is_unauthenticated(
    transport: OpenTransport, env: Environment
) -> None:
    if transport.with_token is None:
        assert transport.principal.kind in {"unix", "local", "node"}
        return
    for token in ("", "blx_wrong"):
        unauthenticated = transport.with_token(token)
        with pytest.raises(BlixardError) as caught:
            await unauthenticated.unary(LIST, r.ListVmsRequest())
        assert caught.value.code is Code.UNAUTHENTICATED
        with pytest.raises(BlixardError) as caught:
            await anext(unauthenticated.stream(CONSOLE, r.ReadVmConsoleRequest()))
        assert caught.value.code is Code.UNAUTHENTICATED
        with pytest.raises(BlixardError) as caught:
            await unauthenticated.unary(UPLOAD, r.UploadVmImageRequest(), body=body_of(b"x"))
        assert caught.value.code is Code.UNAUTHENTICATED
        await unauthenticated.close()
    assert env.dispatcher.calls == []


async def test_absent_server_is_unavailable_and_named(transport: OpenTransport) -> None:
    if transport.absent is None:
        return
    with pytest.raises(BlixardError, match="is blixardd running") as caught:
        await transport.absent.unary(LIST, r.ListVmsRequest())
    assert caught.value.code is Code.UNAVAILABLE
    assert "absent.sock" in caught.value.message or ":1" in caught.value.message
