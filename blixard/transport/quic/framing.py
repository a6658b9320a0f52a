"""Calls as the bytes of a stream. Pure: from bytes to frames and back.

A call has a stream of its own. Its caller sends one byte with VERSION, then frames: the head, the
request, and further items if the call is bidirectional. An upload's bytes follow its request as
they are. The other side answers with frames: messages, or at last an error. Each direction ends
with the stream's own end; a call that is given up is a stream that is reset.

A frame is its kind (one byte), the length of its content (four, big-endian) and the content: the
head and errors in MessagePack, messages as the protobuf of the schema.
"""

from __future__ import annotations

import struct
from enum import IntEnum

import msgspec

from blixard.model.errors import BlixardError, Code, invalid

VERSION = 1
_ANY_LENGTH = 2**32 - 1
_MESSAGE_CHARACTERS_MAX = 8000
_FIELD_CHARACTERS_MAX = 500


class Frame(IntEnum):
    """The kinds of frames."""

    HEAD = 1
    MESSAGE = 2
    ERROR = 3


_LONGEST: dict[int, int] = {Frame.HEAD: 32 * 1024, Frame.ERROR: 64 * 1024}


CANCELLED = 1
"""The code of a stream that its caller has reset."""


class Head(msgspec.Struct, frozen=True, array_like=True):
    """What a call brings beside its request. New fields go to the end, with a default.

    `method`: ``Service/Method``. `seconds`: what is left until its deadline; None without one.
    `caller`: the name that the caller gives itself. `authorization`: ``Bearer blx_...``, or empty
    where the certificate says who calls. `incarnation`: the cluster's, as a member knows it; 0 from
    who is none. `principal`: on whose behalf a member calls, in MessagePack; empty for itself.
    `address`: that caller's.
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


_PREFIX = struct.Struct(">BI")
_pack, _unpack, _PREFIX_BYTES = _PREFIX.pack, _PREFIX.unpack_from, _PREFIX.size
_encode = msgspec.msgpack.Encoder().encode
_decode_head = msgspec.msgpack.Decoder(Head).decode
_decode_error = msgspec.msgpack.Decoder(_Error).decode
_VERSION = bytes((VERSION,))
_CODES = {code.value: code for code in Code}


def opening(head: Head, request: bytes) -> bytes:
    """The beginning of a call, and all of a call with one request."""
    content = _encode(head)
    return b"".join(
        (
            _VERSION,
            _pack(Frame.HEAD, len(content)),
            content,
            _pack(Frame.MESSAGE, len(request)),
            request,
        )
    )


def message(content: bytes) -> bytes:
    """The frame of a message. :raises BlixardError: INVALID_ARGUMENT for one of 4 GiB."""
    if len(content) > _ANY_LENGTH:
        raise BlixardError(Code.INVALID_ARGUMENT, f"a message has at most {_ANY_LENGTH} bytes")
    return _pack(Frame.MESSAGE, len(content)) + content


def failure(error: BlixardError) -> bytes:
    """The frame of an error."""
    text = _sendable(error.message[:_MESSAGE_CHARACTERS_MAX])
    field = _sendable(error.field[:_FIELD_CHARACTERS_MAX])
    content = _encode(_Error(error.code.value, text, field, error.retry_after))
    return _pack(Frame.ERROR, len(content)) + content


def head_of(content: bytes) -> Head:
    """What a head frame says. :raises BlixardError: INVALID_ARGUMENT."""
    try:
        return _decode_head(content)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise invalid("head", f"the head of the call cannot be read: {error}") from error


def error_of(content: bytes) -> BlixardError:
    """What an error frame says. A code that this version does not know becomes INTERNAL.

    :raises BlixardError: INTERNAL where the frame cannot be read.
    """
    try:
        said = _decode_error(content)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BlixardError(Code.INTERNAL, f"the error cannot be read: {error}") from error
    return BlixardError(
        _CODES.get(said.code, Code.INTERNAL),
        said.message,
        field=said.field,
        retry_after=said.retry_after,
    )


def _sendable(text: str) -> str:
    return text.encode(errors="replace").decode()


class Frames:
    """Takes a stream's bytes as they come and gives its frames, and keeps no more than one.

    :param limit: longest content of a message.
    :param versioned: the first byte is the version.
    """

    __slots__ = ("_at", "_data", "_limit", "_versioned", "_wanted")

    def __init__(self, limit: int = _ANY_LENGTH, *, versioned: bool = False) -> None:
        self._limit = limit
        self._versioned = versioned
        self._data: bytes | bytearray = b""
        self._at = 0
        self._wanted = 0

    @property
    def held(self) -> int:
        """How many bytes are kept, of a frame that is not whole."""
        return len(self._data) - self._at

    def feed(self, data: bytes) -> None:
        """The next bytes. Take what `next` gives before there are more."""
        if self._at == len(self._data):
            self._data = data
        else:
            if not isinstance(self._data, bytearray):
                self._data = bytearray(self._data[self._at :])
            elif self._at:
                del self._data[: self._at]
            self._data += data
        self._at = 0

    def next(self) -> tuple[int, bytes] | None:
        """The next frame, its kind and content; None where it is not whole yet.

        :raises BlixardError: UNSUPPORTED for another version, INVALID_ARGUMENT for what is no
            frame, RESOURCE_EXHAUSTED for one that is too long, before its content has come.
        """
        data, at = self._data, self._at
        if len(data) - at < self._wanted:
            return None
        if self._versioned and at < len(data):
            if data[at] != VERSION:
                raise BlixardError(
                    Code.UNSUPPORTED,
                    f"calls of version {data[at]} are not known here: this is version {VERSION}",
                )
            self._versioned = False
            self._at = at = at + 1
        begin = at + _PREFIX_BYTES
        if len(data) < begin:
            return None
        kind, length = _unpack(data, at)
        self._check(kind, length)
        end = begin + length
        if len(data) < end:
            self._wanted = end - at
            return None
        self._wanted = 0
        self._at = end
        return kind, bytes(data[begin:end])

    def rest(self) -> bytes:
        """What came after the last frame, where no frames follow."""
        data, self._data = bytes(self._data[self._at :]), b""
        self._at = 0
        return data

    def _check(self, kind: int, length: int) -> None:
        limit = self._limit if kind == Frame.MESSAGE else _LONGEST.get(kind)
        if limit is None:
            raise invalid("frame", f"there is no frame of kind {kind}")
        if length > limit:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED, f"{length} bytes are too many: at most {limit}"
            )
