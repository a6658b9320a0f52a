"""Checks the reads that bypass aiohttp, against a socket that sends prepared bytes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from blixard.cli.base.local_reads import LocalReads
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import BY_KEY

METHODS = {method.name: method for method in BY_KEY.values()}
LIST_VMS = METHODS["ListVms"]


def response(status: str, body: bytes) -> bytes:
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


@asynccontextmanager
async def serving(
    directory: Path, answer: bytes | None
) -> AsyncIterator[tuple[LocalReads, AsyncMock, list[bytes]]]:
    """Yield the endpoint, its HTTP client and the request heads. None is never answered."""
    heads: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            heads.append(await reader.readuntil(b"\r\n\r\n"))
            if answer is None:
                await reader.read()
            else:
                writer.write(answer)
        finally:
            writer.close()

    path, client = str(directory / "api.sock"), AsyncMock()
    async with await asyncio.start_unix_server(serve, path):
        yield LocalReads(path, "job 42", lambda: client), client, heads


async def test_a_read_names_its_caller_and_needs_no_http_client(tmp_path: Path) -> None:
    async with serving(tmp_path, response("200 OK", b"{}")) as (endpoint, client, heads):
        assert await endpoint.unary(LIST_VMS, r.ListVmsRequest()) == LIST_VMS.reply()
        await endpoint.close()
    assert b"\r\nBlixard-Caller: job 42\r\n" in heads[0]
    assert client.mock_calls == []


async def test_an_error_of_the_daemon_is_raised(tmp_path: Path) -> None:
    answer = response("403 Forbidden", b'{"error": {"code": "permission_denied", "message": "no"}}')
    async with serving(tmp_path, answer) as (endpoint, client, _):
        with pytest.raises(BlixardError) as raised:
            await endpoint.unary(LIST_VMS, r.ListVmsRequest())
    assert (raised.value.code, client.mock_calls) == (Code.PERMISSION_DENIED, [])


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"\x00\x00\x00\x04\x00\x00\x00\x00\x00",
        response("200 OK", b"{}")[:-1],
        response("502 Bad Gateway", b"<html>"),
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
    ],
    ids=["closed", "http2", "truncated", "foreign", "chunked"],
)
async def test_the_http_client_repeats_a_read_without_a_usable_answer(
    tmp_path: Path, answer: bytes
) -> None:
    async with serving(tmp_path, answer) as (endpoint, client, _):
        assert await endpoint.unary(LIST_VMS, r.ListVmsRequest()) is client.unary.return_value


@pytest.mark.parametrize("name", ["DeleteVm", "WaitVm"])
async def test_changes_and_waits_go_only_to_the_http_client(tmp_path: Path, name: str) -> None:
    async with serving(tmp_path, response("200 OK", b"{}")) as (endpoint, client, heads):
        await endpoint.unary(METHODS[name], METHODS[name].request(), request_id="abc")
        await endpoint.close()
    assert (heads, client.unary.call_args.kwargs["request_id"]) == ([], "abc")
    client.close.assert_awaited_once()


async def test_a_read_ends_at_its_deadline(tmp_path: Path) -> None:
    async with serving(tmp_path, None) as (endpoint, _, _heads):
        with pytest.raises(BlixardError) as raised:
            await endpoint.unary(LIST_VMS, r.ListVmsRequest(), timeout=0.2)
    assert raised.value.code is Code.DEADLINE_EXCEEDED
