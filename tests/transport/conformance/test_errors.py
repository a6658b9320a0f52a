"""Errors are the same on every wire: codes, fields, retry times, refusals, broken callers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import NicSpec, VmSpec
from blixard.schema.methods import Method, method
from blixard.services.base.call import Call
from tests.transport.conformance.test_calls import CREATE, LIST, UPLOAD, pieces
from tests.transport.conformance.transports import Opened, Setting

CONSOLE = method("VmService", "ReadVmConsole")


def same(left: BlixardError, right: BlixardError) -> bool:
    return (left.code, left.message, left.field, left.retry_after) == (
        right.code,
        right.message,
        right.field,
        right.retry_after,
    )


@pytest.mark.parametrize(
    ("field", "retry_after"),
    [("", None), ("spec.nics[1].mac", 2.5), ("spec.labels[ü%]", 0.0)],
    ids=["bare", "full", "odd"],
)
async def test_every_code_with_its_details(
    field: str, retry_after: float | None, wire: Opened, setting: Setting
) -> None:
    async def fail(call: Call) -> Value:
        raise error

    setting.dispatcher.on_unary(CREATE, fail)
    for code in Code:
        setting.forget()
        text = "no: 5 is too ✗ 100%\nsay less"
        error = BlixardError(code, text, field=field, retry_after=retry_after)
        with pytest.raises(BlixardError) as caught:
            await wire.endpoint.unary(CREATE, r.CreateVmRequest())
        assert same(caught.value, error), code
        assert [(key, ended) for _, key, ended in setting.observed] == [(CREATE.key, code.value)]


async def test_stream_that_fails_at_once(wire: Opened, setting: Setting) -> None:
    error = BlixardError(Code.NOT_FOUND, "no such VM", field="name")

    async def fail(call: Call) -> AsyncIterator[Value]:
        raise error
        yield r.ConsoleChunk()

    setting.dispatcher.on_stream(CONSOLE, fail)
    with pytest.raises(BlixardError) as caught:
        await anext(wire.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest()))
    assert same(caught.value, error)


@pytest.mark.parametrize("code", Code)
async def test_stream_that_fails_half_way(code: Code, wire: Opened, setting: Setting) -> None:
    error = BlixardError(code, "the log is gone", field="name", retry_after=1.5)

    async def fail(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"1")
        yield r.ConsoleChunk(data=b"2")
        raise error

    setting.dispatcher.on_stream(CONSOLE, fail)
    got = []
    with pytest.raises(BlixardError) as caught:
        async for item in wire.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest()):
            got.append(item)
    assert got == [r.ConsoleChunk(data=b"1"), r.ConsoleChunk(data=b"2")]
    assert same(caught.value, error)
    assert [(key, ended) for _, key, ended in setting.observed] == [(CONSOLE.key, code.value)]


async def test_defect_tells_nothing_of_the_inside(wire: Opened, setting: Setting) -> None:
    async def crash(call: Call) -> Value:
        raise RuntimeError("password=hunter2")

    async def crash_late(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"1")
        raise KeyError("password=hunter2")

    setting.dispatcher.on_unary(CREATE, crash)
    setting.dispatcher.on_stream(CONSOLE, crash_late)
    with pytest.raises(BlixardError) as caught:
        await wire.endpoint.unary(CREATE, r.CreateVmRequest())
    assert caught.value.code is Code.INTERNAL
    assert "hunter2" not in caught.value.message
    with pytest.raises(BlixardError) as caught:
        async for _ in wire.endpoint.stream(CONSOLE, r.ReadVmConsoleRequest()):
            continue
    assert caught.value.code is Code.INTERNAL
    assert "hunter2" not in caught.value.message
    assert await wire.endpoint.unary(LIST, r.ListVmsRequest()) is not None


async def test_long_message_keeps_its_code(wire: Opened, setting: Setting) -> None:
    async def fail(call: Call) -> Value:
        raise BlixardError(Code.CONFLICT, "ü€😀" * 20_000, field="name")

    setting.dispatcher.on_unary(CREATE, fail)
    with pytest.raises(BlixardError) as caught:
        await wire.endpoint.unary(CREATE, r.CreateVmRequest())
    assert (caught.value.code, caught.value.field) == (Code.CONFLICT, "name")
    assert caught.value.message.startswith("ü€😀ü€😀")


@pytest.mark.parametrize(
    ("service", "name", "said"),
    [("VmService", "ExplodeVm", "StartVm"), ("NoService", "CreateVm", "VmService")],
)
async def test_unknown_method_names_what_there_is(
    service: str, name: str, said: str, wire: Opened, setting: Setting
) -> None:
    row = Method(
        service=service,
        name=name,
        request=r.CreateVmRequest,
        reply=r.VmReply,
        permission="read",
        effect=CREATE.effect,
    )
    with pytest.raises(BlixardError, match=said) as caught:
        await wire.endpoint.unary(row, r.CreateVmRequest())
    assert caught.value.code is Code.NOT_FOUND
    assert [code for _, _, code in setting.observed] == ["not_found"]
    assert setting.dispatcher.calls == []


@pytest.mark.parametrize(
    ("request_", "field"),
    [
        (r.CreateVmRequest(spec=VmSpec(vcpus=-1)), "spec.vcpus"),
        (r.CreateVmRequest(spec=VmSpec(memory_mib=2**64)), "spec.memory_mib"),
    ],
)
async def test_integer_out_of_the_schemas_range(
    request_: Value, field: str, wire: Opened, setting: Setting
) -> None:
    with pytest.raises(BlixardError) as caught:
        await wire.endpoint.unary(CREATE, request_)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
    assert setting.dispatcher.calls == []


async def test_text_that_is_no_unicode_is_refused_by_the_caller(wire: Opened) -> None:
    if not wire.copies_requests:
        return
    request = r.CreateVmRequest(spec=VmSpec(name="\ud800", nics=(NicSpec(),)))
    with pytest.raises(BlixardError) as caught:
        await wire.endpoint.unary(CREATE, request)
    assert caught.value.code is Code.INVALID_ARGUMENT


async def test_body_and_kind_must_fit(wire: Opened) -> None:
    with pytest.raises(BlixardError, match="only an upload"):
        await wire.endpoint.unary(CREATE, r.CreateVmRequest(), body=pieces(b"x"))
    with pytest.raises(BlixardError, match="send its bytes"):
        await wire.endpoint.unary(UPLOAD, r.UploadVmImageRequest())


async def test_upload_refused_before_its_body_is_read(wire: Opened, setting: Setting) -> None:
    refusal = BlixardError(Code.ALREADY_EXISTS, "there is such an image", field="name")
    sent = 0

    async def refuse(call: Call) -> Value:
        raise refusal

    async def endless() -> AsyncIterator[bytes]:
        nonlocal sent
        while True:
            sent += 1
            yield bytes(1024 * 1024)

    setting.dispatcher.on_unary(UPLOAD, refuse)
    with pytest.raises(BlixardError) as caught:
        await wire.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=endless())
    assert same(caught.value, refusal)
    assert sent < 40
    assert await wire.endpoint.unary(LIST, r.ListVmsRequest()) is not None


async def test_upload_refused_half_way(wire: Opened, setting: Setting) -> None:
    refusal = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full", retry_after=60)

    async def refuse(call: Call) -> Value:
        assert call.body is not None
        await anext(call.body)
        raise refusal

    async def endless() -> AsyncIterator[bytes]:
        while True:
            yield bytes(1024 * 1024)

    setting.dispatcher.on_unary(UPLOAD, refuse)
    with pytest.raises(BlixardError) as caught:
        await wire.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=endless())
    assert same(caught.value, refusal)


async def test_a_body_that_fails_fails_the_call(wire: Opened, setting: Setting) -> None:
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

    setting.dispatcher.on_unary(UPLOAD, answer)
    # In process the body is the handler's own, so its error is the handler's defect.
    expected = OSError if wire.copies_requests else BlixardError
    with pytest.raises(expected) as caught:
        await wire.endpoint.unary(UPLOAD, r.UploadVmImageRequest(), body=broken())
    assert not isinstance(caught.value, ConnectionError)
    await asyncio.wait_for(ended.wait(), 60)
    assert "ok" not in [code for _, _, code in setting.observed]


async def test_wrong_and_missing_tokens(wire: Opened, setting: Setting) -> None:
    if wire.with_token is None:
        assert wire.principal.kind in {"unix", "local", "node"}
        return
    for token in ("", "blx_wrong"):
        stranger = wire.with_token(token)
        with pytest.raises(BlixardError) as caught:
            await stranger.unary(LIST, r.ListVmsRequest())
        assert caught.value.code is Code.UNAUTHENTICATED
        with pytest.raises(BlixardError) as caught:
            await anext(stranger.stream(CONSOLE, r.ReadVmConsoleRequest()))
        assert caught.value.code is Code.UNAUTHENTICATED
        with pytest.raises(BlixardError) as caught:
            await stranger.unary(UPLOAD, r.UploadVmImageRequest(), body=pieces(b"x"))
        assert caught.value.code is Code.UNAUTHENTICATED
        await stranger.close()
    assert setting.dispatcher.calls == []


async def test_nobody_there(wire: Opened) -> None:
    if wire.absent is None:
        return
    with pytest.raises(BlixardError, match="is blixardd running") as caught:
        await wire.absent.unary(LIST, r.ListVmsRequest())
    assert caught.value.code is Code.UNAVAILABLE
    assert "absent.sock" in caught.value.message or ":1" in caught.value.message
