"""The client side of a bidirectional call: sends items and reads replies over a WebSocket."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator

import aiohttp
import msgspec

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.transport.http.codec import decode_error
from blixard.transport.input_sender import CallEnded, InputSender
from blixard.transport.integers import check_integers

# No reply type has a field named `error`, so no stream item starts with this prefix.
ERROR_LINE = b'{"error":'
# An abandoned call is closed without waiting for the daemon's close frame.
CLOSE_TIMEOUT_SECONDS = 0.0


class InputsFailed(Exception):
    """Wraps an exception from the caller's inputs, to distinguish it from connection errors."""

    def __init__(self, error: Exception) -> None:
        super().__init__(str(error))
        self.error = error


async def replies(
    websocket: aiohttp.ClientWebSocketResponse, inputs: AsyncIterator[Value]
) -> AsyncGenerator[bytes, None]:
    """Yield the daemon's items while sending `inputs` concurrently.

    :raises BlixardError: the daemon's error.
    :raises InputsFailed: if `inputs` raised an exception.
    :raises ClientError: if the connection was lost before the daemon ended the call.
    """
    sender = _input_sender(websocket, inputs)
    try:
        while True:
            message = await websocket.receive()
            if sender.error is not None:
                raise InputsFailed(sender.error)
            if message.type is not aiohttp.WSMsgType.TEXT:
                break
            data = message.data.encode()
            if data.startswith(ERROR_LINE) and (error := decode_error(data)):
                raise error
            yield data
        if websocket.close_code == aiohttp.WSCloseCode.MESSAGE_TOO_BIG:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED, "an input item exceeds the daemon's size limit"
            )
        if websocket.close_code != aiohttp.WSCloseCode.OK:
            raise aiohttp.ClientConnectionError("the connection was lost during the call")
    finally:
        await sender.close()


def _input_sender(
    websocket: aiohttp.ClientWebSocketResponse, inputs: AsyncIterator[Value]
) -> InputSender[Value]:
    async def write(item: Value) -> None:
        check_integers(item)
        await _send(websocket, msgspec.json.encode(item).decode())

    async def finish() -> None:
        await _send(websocket, "")

    async def abort() -> None:
        await websocket.close()

    return InputSender(inputs, write=write, finish=finish, abort=abort)


async def _send(websocket: aiohttp.ClientWebSocketResponse, text: str) -> None:
    try:
        await websocket.send_str(text)
    except ConnectionError as error:
        raise CallEnded from error
