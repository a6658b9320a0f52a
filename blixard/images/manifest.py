"""What a node must know of an image to take it from strangers: the digest of every chunk.

A chunk is the unit that is verified, an aligned part of the file of `chunk_bytes`; the last one may
be shorter. The manifest's own digest is replicated with the image's record, so whoever sends a
manifest needs no trust either.

There are two kinds, named after the hash of their chunks. A manifest's own digest is by the same
hash, and tells the kind.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from enum import StrEnum
from functools import cache, cached_property
from typing import Protocol

import msgspec
from blake3 import blake3

from blixard.images.packing import packed, unpacked
from blixard.lanes.ports import MAX_BODY_BYTES
from blixard.model.command import WITNESSES_LEVEL
from blixard.model.errors import invalid

CHUNK_BYTES = 64 << 10
DIGEST_BYTES = 32


class Kind(StrEnum):
    """The hash of a manifest's chunks."""

    SHA256 = "sha256"
    BLAKE3 = "blake3"

    @classmethod
    def of(cls, digest: str) -> Kind:
        """That of the manifest which has this digest."""
        return cls.BLAKE3 if digest.startswith(f"{cls.BLAKE3}:") else cls.SHA256

    @classmethod
    def at_level(cls, level: int) -> Kind:
        """The fastest that all members of a cluster know, by its feature level."""
        return cls.BLAKE3 if level >= WITNESSES_LEVEL else cls.SHA256

    def spelled(self, digest: bytes) -> str:
        """A manifest's own digest as records have it: hex digits, after ``blake3:`` if it is."""
        return digest.hex() if self is Kind.SHA256 else f"{self}:{digest.hex()}"


class Hash(Protocol):
    """What hashlib's and blake3's have in common."""

    def update(self, data: memoryview, /) -> object:
        """Take in more."""

    def digest(self) -> bytes:
        """`DIGEST_BYTES` for what was taken in."""


HASHES: dict[Kind, Callable[..., Hash]] = {Kind.SHA256: hashlib.sha256, Kind.BLAKE3: blake3}


def chunk_digest(data: bytes | bytearray | memoryview, kind: Kind = Kind.SHA256) -> bytes:
    """The digest that manifests have of a chunk: `DIGEST_BYTES` long."""
    return HASHES[kind](data).digest()


@cache
def zero_digest(length: int, kind: Kind = Kind.SHA256) -> bytes:
    """The digest of a chunk of ``length`` zeros."""
    return chunk_digest(bytes(length), kind)


def digest_at_level(digest: str, level: int) -> str:
    """A manifest's digest where all members of a cluster know its kind, else ''.

    A host may bring a store along from a cluster that was newer than the one that it joins.
    """
    return digest if Kind.of(digest) in {Kind.SHA256, Kind.at_level(level)} else ""


def digest_bytes(digest: str) -> bytes:
    """The `DIGEST_BYTES` that a manifest's own digest spells."""
    return bytes.fromhex(digest.rpartition(":")[2])


class Manifest(msgspec.Struct, frozen=True, kw_only=True, dict=True, omit_defaults=True):
    """The chunks of one image.

    :param sha256: of the whole content, 64 lowercase hex digits.
    :param digests: those of all chunks in order, `DIGEST_BYTES` each; a chunk of zeros has the
        digest of its zeros, as any other.
    :param kind: left out of the bytes for SHA-256, whose manifests are older than this field.
    """

    sha256: str
    size_bytes: int
    chunk_bytes: int
    digests: bytes
    kind: Kind = Kind.SHA256

    @property
    def count(self) -> int:
        """How many chunks there are."""
        return len(self.digests) // DIGEST_BYTES

    @cached_property
    def digest(self) -> str:
        """The manifest's own; see `Kind.spelled`."""
        return self.kind.spelled(chunk_digest(encode(self), self.kind))

    @cached_property
    def packed(self) -> bytes:
        """See `pack`."""
        return pack(self)

    def length(self, index: int) -> int:
        """The bytes of chunk `index`."""
        return min(self.chunk_bytes, self.size_bytes - index * self.chunk_bytes)

    def length_of(self, start: int, stop: int) -> int:
        """The bytes of the chunks from `start` to before `stop`."""
        return min(stop * self.chunk_bytes, self.size_bytes) - start * self.chunk_bytes

    def digest_of(self, index: int) -> bytes:
        """The digest of chunk `index`."""
        return self.digests[index * DIGEST_BYTES : (index + 1) * DIGEST_BYTES]

    def is_zero(self, index: int) -> bool:
        """Whether chunk `index` is all zeros: nobody needs to send it."""
        return self.digest_of(index) == zero_digest(self.length(index), self.kind)

    def zeros(self) -> Iterator[int]:
        """The chunks that are all zeros, in order."""
        zero, last = zero_digest(self.chunk_bytes, self.kind), self.count - 1
        at = 0
        while (at := self.digests.find(zero, at, last * DIGEST_BYTES)) >= 0:
            index, off = divmod(at, DIGEST_BYTES)
            if not off:
                yield index
            at = (index + 1) * DIGEST_BYTES
        if last >= 0 and self.is_zero(last):  # which may be shorter
            yield last

    def first_wrong(self, first: int, data: memoryview) -> int | None:
        """As `matches`, for chunks in a row from `first` on: one that is another, or None."""
        hashed, step = HASHES[self.kind], self.chunk_bytes
        starts = range(0, max(1, len(data)), step)
        found = b"".join([hashed(data[at : at + step]).digest() for at in starts])
        stop = first + len(starts)
        is_as_long = first >= 0 and len(data) == self.length_of(first, stop)
        if is_as_long and found == self.digests[first * DIGEST_BYTES : stop * DIGEST_BYTES]:
            return None
        chunks = enumerate(starts, first)
        return next(index for index, at in chunks if not self.matches(index, data[at : at + step]))

    def matches(self, index: int, data: bytes | bytearray | memoryview) -> bool:
        """Whether `data` is chunk `index`: no bytes from elsewhere get in without that."""
        is_as_long = len(data) == self.length(index)
        return is_as_long and chunk_digest(data, self.kind) == self.digest_of(index)


def encode(manifest: Manifest) -> bytes:
    """The manifest's canonical bytes."""
    return msgspec.msgpack.encode(manifest)


def decode(data: bytes, digest: str) -> Manifest:
    """The manifest that `data` is, which somebody else sent.

    :param digest: what its own digest must be.
    :raises BlixardError: INVALID_ARGUMENT, field ``manifest``, when it is another one or makes no
        sense.
    """
    kind = Kind.of(digest)
    if (actual := kind.spelled(chunk_digest(data, kind))) != digest:
        raise invalid("manifest", f"its digest is {actual}, not {digest}")
    try:
        manifest = msgspec.msgpack.decode(data, type=Manifest)
    except msgspec.MsgspecError as error:
        raise invalid("manifest", f"it does not parse: {error}") from error
    if manifest.kind is not kind:
        raise invalid("manifest", f"its digest is by {kind}, its chunks are by {manifest.kind}")
    chunk, size = manifest.chunk_bytes, manifest.size_bytes
    if not 4096 <= chunk <= MAX_BODY_BYTES or chunk & (chunk - 1) or size < 0:
        raise invalid(
            "manifest",
            f"{size} bytes in chunks of {chunk}: not a size and a power of two from 4096 to "
            f"{MAX_BODY_BYTES}",
        )
    if len(manifest.digests) != -(-size // chunk) * DIGEST_BYTES:
        raise invalid("manifest", f"{len(manifest.digests)} bytes of digests for {size} in {chunk}")
    return manifest


def pack(manifest: Manifest) -> bytes:
    """The manifest for the disk and the wire: where the image has holes, much smaller."""
    return packed(encode(manifest))


def unpack(data: bytes | memoryview, digest: str, size_bytes: int) -> Manifest:
    """The manifest that `pack` was given, from whoever sent it.

    :param digest: as for `decode`.
    :param size_bytes: of the image, which bounds what is unpacked.
    :raises BlixardError: as `decode` does.
    """
    return decode(unpacked(data, most_bytes(size_bytes), "manifest"), digest)


def most_bytes(size_bytes: int) -> int:
    """How long the manifest of an image of that size can be, packed or not."""
    return (size_bytes // 4096 + 1) * DIGEST_BYTES + 1024
