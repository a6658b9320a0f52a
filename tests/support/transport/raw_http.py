"""A raw HTTP/1.1 client, for tests that send exact bytes and read one reply at a time."""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass
from typing import Any

TIMEOUT_SECONDS = 60.0


@dataclass(frozen=True)
class Response:
    """One reply; header names are lower-case."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def error(self) -> Any:
        return self.json["error"]


class RawConnection:
    """A connection. Every read times out after PATIENCE seconds."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    def send(self, data: bytes) -> None:
        self.writer.write(data)

    def request(self, verb: str, target: str, body: bytes | None = None, *headers: str) -> None:
        """Send a request, with a Content-Length if it has a body."""
        lines = [f"{verb} {target} HTTP/1.1", "Host: localhost", *headers]
        if body is not None:
            lines.append(f"Content-Length: {len(body)}")
        self.send("\r\n".join([*lines, "", ""]).encode() + (body or b""))

    async def exchange(
        self, verb: str, target: str, body: bytes | None = None, *headers: str
    ) -> Response:
        self.request(verb, target, body, *headers)
        return await self.read_response()

    async def read_head(self) -> tuple[int, dict[str, str]]:
        """Read the status and headers of the next reply."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            text = (await self.reader.readuntil(b"\r\n\r\n")).decode()
        first, *lines = text.strip().split("\r\n")
        pairs = (line.split(": ", 1) for line in lines)
        return int(first.split()[1]), {name.lower(): value for name, value in pairs}

    async def read_chunk(self) -> bytes:
        """Read the next chunk of a chunked body. Return b"" at the end."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            size = int((await self.reader.readline()).strip(), 16)
            data = await self.reader.readexactly(size)
            assert await self.reader.readexactly(2) == b"\r\n"
        return data

    async def read_response(self) -> Response:
        status, headers = await self.read_head()
        if headers.get("transfer-encoding") == "chunked":
            body = b""
            while part := await self.read_chunk():
                body += part
        else:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                body = await self.reader.readexactly(int(headers.get("content-length", "0")))
        return Response(status, headers, body)

    async def read_until_closed(self) -> bytes:
        """Read until the server closes the connection."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            try:
                return await self.reader.read()
            except ConnectionError:
                return b""

    def close(self) -> None:
        self.writer.close()
