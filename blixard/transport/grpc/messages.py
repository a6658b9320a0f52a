"""gRPC message framing: a compression flag byte, a four-byte length, and the message.

gRPC over HTTP/2: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
"""

from __future__ import annotations

import zlib

import grpc

_PREFIX_BYTES = 5
_ZLIB_OR_GZIP = 32 + zlib.MAX_WBITS
_COMPRESSED_ENCODINGS = frozenset(("deflate", "gzip"))


class CallRejected(Exception):
    """Ends a call with a status from the gRPC layer rather than from a Blixard handler."""

    def __init__(self, status: grpc.StatusCode, details: str) -> None:
        super().__init__(details)
        self.status = status
        self.details = details


def frame_message(message: bytes) -> bytes:
    """Return a message with its prefix."""
    return b"\x00" + len(message).to_bytes(4, "big") + message


class MessageAssembler:
    """Reassembles the messages of one stream.

    :param limit: the maximum message size in bytes, both compressed and uncompressed.
    :param encoding: the call's ``grpc-encoding``, which applies to messages flagged as compressed.
    """

    def __init__(self, limit: int, encoding: str = "") -> None:
        self._limit = limit
        self._encoding = encoding
        self._pieces: list[bytes] = []
        self.size = 0
        """Buffered bytes of an incomplete message."""
        self._needed_bytes = _PREFIX_BYTES

    def add(self, data: bytes) -> list[bytes]:
        """Add data and return the messages that it completes.

        :raises CallRejected: if a message is too long or invalid.
        """
        self.size += len(data)
        if self.size < self._needed_bytes:
            self._pieces.append(data)
            return []
        if self._pieces:
            data = b"".join((*self._pieces, data))
            self._pieces.clear()
        messages, at = [], 0
        while (remaining := len(data) - at) >= _PREFIX_BYTES:
            length = int.from_bytes(data[at + 1 : at + _PREFIX_BYTES], "big")
            if length > self._limit:
                raise self._too_long_error(f"of {length} bytes")
            self._needed_bytes = _PREFIX_BYTES + length
            if remaining < self._needed_bytes:
                break
            message = data[at + _PREFIX_BYTES : at + self._needed_bytes]
            messages.append(self._decompress(message) if data[at] else message)
            at += self._needed_bytes
            self._needed_bytes = _PREFIX_BYTES
        self.size = remaining
        if remaining:
            self._pieces.append(data[at:])
        return messages

    def _decompress(self, message: bytes) -> bytes:
        if self._encoding not in _COMPRESSED_ENCODINGS:
            raise CallRejected(
                grpc.StatusCode.UNIMPLEMENTED,
                f"message encoding {self._encoding[:40] or 'none'} is not supported for "
                "compressed messages: use gzip or deflate",
            )
        decompressor = zlib.decompressobj(_ZLIB_OR_GZIP)
        try:
            data = decompressor.decompress(message, self._limit + 1)
        except zlib.error as error:
            raise CallRejected(
                grpc.StatusCode.INTERNAL, f"cannot decompress a message: {error}"
            ) from error
        if len(data) > self._limit:
            raise self._too_long_error("that was decompressed")
        return data

    def _too_long_error(self, description: str) -> CallRejected:
        return CallRejected(
            grpc.StatusCode.RESOURCE_EXHAUSTED,
            f"a message {description} is too long: at most {self._limit} bytes",
        )
