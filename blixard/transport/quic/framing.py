"""The wire format of calls on QUIC streams. Does no I/O.

Each call has its own stream. The caller sends one byte with VERSION, then frames: the head (the
call's metadata), the request, and further items if the call is bidirectional. An upload's body
follows its request unframed. The server responds with message frames, and with a final error frame
on failure. Each direction ends with the end of the stream. A cancelled call resets the stream.

A frame is its kind (one byte), its content length (four bytes, big-endian) and the content. Heads
and errors are MessagePack; messages are the schema's protobuf.
"""

from __future__ import annotations

import struct
from enum import IntEnum

import msgspec

from blixard.model.errors import BlixardError, Code, invalid

VERSION = 1
_LENGTH_MAX = 2**32 - 1
_MESSAGE_CHARACTERS_MAX = 8000
_FIELD_CHARACTERS_MAX = 500


class FrameKind(IntEnum):
    """The kinds of frames."""

    HEAD = 1
    MESSAGE = 2
    ERROR = 3


_LENGTH_MAX_BY_KIND: dict[int, int] = {FrameKind.HEAD: 32 * 1024, FrameKind.ERROR: 64 * 1024}


CANCELLED = 1
"""The reset code of a cancelled call."""


class Head(msgspec.Struct, frozen=True, array_like=True):
    """A call's metadata. New fields must be appended, with a default.

    - `method`: ``Service/Method``.
    - `seconds`: the time until the deadline, or None.
    - `caller`: the caller's self-reported name.
    - `authorization`: ``Bearer blx_...``, or empty if the certificate identifies the caller.
    - `incarnation`: the cluster incarnation as the calling node knows it; 0 for other callers. The
      incarnation increases with each recovery from lost quorum.
    - `principal`: the identity of the original caller if a node forwards the call, in MessagePack;
      empty for the node's own calls.
    - `address`: the original caller's address.
    """

    method: str
    request_id: str = ""
    seconds: float | None = None
    caller: str = ""
    authorization: str = ""
    incarnation: int = 0
    principal: bytes = b""
    address: str = ""


class _Error(msgspec.Struct, frozen=True, array_like=True):
    code: str
    message: str
    field: str = ""
    retry_after: float | None = None
    reason: str = ""


_PREFIX = struct.Struct(">BI")
_pack, _unpack, _PREFIX_BYTES = _PREFIX.pack, _PREFIX.unpack_from, _PREFIX.size
_encode = msgspec.msgpack.Encoder().encode
_decode_head = msgspec.msgpack.Decoder(Head).decode
_decode_error = msgspec.msgpack.Decoder(_Error).decode
_VERSION = bytes((VERSION,))
_CODES = {code.value: code for code in Code}


def encode_opening(head: Head, request: bytes) -> bytes:
    """Encode the version, head and request, which are all that a unary call sends."""
    content = _encode(head)
    return b"".join(
        (
            _VERSION,
            _pack(FrameKind.HEAD, len(content)),
            content,
            _pack(FrameKind.MESSAGE, len(request)),
            request,
        )
    )


def encode_message(content: bytes) -> bytes:
    """Encode a message frame.

    :raises BlixardError: INVALID_ARGUMENT if the content is 4 GiB or larger.
    """
    if len(content) > _LENGTH_MAX:
        raise BlixardError(Code.INVALID_ARGUMENT, f"a message must not exceed {_LENGTH_MAX} bytes")
    return _pack(FrameKind.MESSAGE, len(content)) + content


def encode_error(error: BlixardError) -> bytes:
    """Encode an error frame."""
    text = _valid_utf8(error.message[:_MESSAGE_CHARACTERS_MAX])
    field = _valid_utf8(error.field[:_FIELD_CHARACTERS_MAX])
    content = _encode(_Error(error.code.value, text, field, error.retry_after, error.reason))
    return _pack(FrameKind.ERROR, len(content)) + content


def decode_head(content: bytes) -> Head:
    """Decode a head frame.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    try:
        return _decode_head(content)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise invalid("head", f"cannot decode the head frame of the call: {error}") from error


def decode_error(content: bytes) -> BlixardError:
    """Decode an error frame. A code that this version does not know becomes INTERNAL.

    :raises BlixardError: INTERNAL if the frame cannot be decoded.
    """
    try:
        decoded = _decode_error(content)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BlixardError(Code.INTERNAL, f"cannot decode the error frame: {error}") from error
    return BlixardError(
        _CODES.get(decoded.code, Code.INTERNAL),
        decoded.message,
        field=decoded.field,
        retry_after=decoded.retry_after,
        reason=decoded.reason,
    )


def _valid_utf8(text: str) -> str:
    return text.encode(errors="replace").decode()


class FrameParser:
    """Parses a stream's bytes into frames incrementally, buffering at most one partial frame.

    :param limit: the maximum content length of a message.
    :param versioned: whether the first byte is the version.
    """

    __slots__ = ("_data", "_expects_version", "_limit", "_needed_bytes", "_offset")

    def __init__(self, limit: int = _LENGTH_MAX, *, versioned: bool = False) -> None:
        self._limit = limit
        self._expects_version = versioned
        self._data: bytes | bytearray = b""
        self._offset = 0
        self._needed_bytes = 0

    @property
    def buffered_bytes(self) -> int:
        """The number of buffered bytes that have not been returned as a frame."""
        return len(self._data) - self._offset

    def feed(self, data: bytes) -> None:
        """Add bytes. Call `next_frame` until it returns None before adding more."""
        if self._offset == len(self._data):
            self._data = data
        else:
            if not isinstance(self._data, bytearray):
                self._data = bytearray(self._data[self._offset :])
            elif self._offset:
                del self._data[: self._offset]
            self._data += data
        self._offset = 0

    def next_frame(self) -> tuple[int, bytes] | None:
        """Return the next frame's kind and content, or None if the frame is incomplete.

        :raises BlixardError: UNSUPPORTED for another version; INVALID_ARGUMENT for an invalid
            frame; RESOURCE_EXHAUSTED for a frame that is too long, before its content has arrived.
        """
        data, at = self._data, self._offset
        if len(data) - at < self._needed_bytes:
            return None
        if self._expects_version and at < len(data):
            if data[at] != VERSION:
                raise BlixardError(
                    Code.UNSUPPORTED,
                    f"unsupported call framing version {data[at]}: this node supports version "
                    f"{VERSION}",
                )
            self._expects_version = False
            self._offset = at = at + 1
        begin = at + _PREFIX_BYTES
        if len(data) < begin:
            return None
        kind, length = _unpack(data, at)
        self._check(kind, length)
        end = begin + length
        if len(data) < end:
            self._needed_bytes = end - at
            return None
        self._needed_bytes = 0
        self._offset = end
        return kind, bytes(data[begin:end])

    def take_unframed(self) -> bytes:
        """Remove and return the unframed bytes after the last frame."""
        data, self._data = bytes(self._data[self._offset :]), b""
        self._offset = 0
        return data

    def _check(self, kind: int, length: int) -> None:
        limit = self._limit if kind == FrameKind.MESSAGE else _LENGTH_MAX_BY_KIND.get(kind)
        if limit is None:
            raise invalid("frame", f"unknown frame kind {kind}")
        if length > limit:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED, f"a frame of {length} bytes is too long: at most {limit}"
            )
