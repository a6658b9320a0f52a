"""Defines the image manifest: the chunk digests that let a node verify data from any source.

A chunk is the unit of verification: an aligned range of `chunk_bytes` bytes. The last chunk may be
shorter. The digest of the manifest itself is stored in the image's record in the cluster state. A
node can therefore also verify a manifest that comes from an untrusted peer.

There are two kinds of manifest, named after the hash algorithm of their chunks. A manifest's own
digest uses the same algorithm, and the digest's prefix shows which kind it is.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from enum import StrEnum
from functools import cache, cached_property
from typing import Protocol

import msgspec
from blake3 import blake3

from blixard.dataplane.channel.ports import MAX_BODY_BYTES
from blixard.images.formats.compression import deflate_metadata, inflate_metadata
from blixard.model.errors import invalid

CHUNK_BYTES = 64 << 10
DIGEST_BYTES = 32


class HashKind(StrEnum):
    """The hash algorithm of a manifest's chunks."""

    SHA256 = "sha256"
    BLAKE3 = "blake3"

    @classmethod
    def from_digest(cls, digest: str) -> HashKind:
        """Return the kind of the manifest that has this digest."""
        return cls.BLAKE3 if digest.startswith(f"{cls.BLAKE3}:") else cls.SHA256

    def format_digest(self, digest: bytes) -> str:
        """Format a manifest digest for records: hex digits, prefixed by ``blake3:`` for BLAKE3."""
        return digest.hex() if self is HashKind.SHA256 else f"{self}:{digest.hex()}"


class Hash(Protocol):
    """The interface common to hashlib and blake3 hash objects."""

    def update(self, data: memoryview, /) -> object:
        """Hash more data."""

    def digest(self) -> bytes:
        """Return the digest of the data so far, `DIGEST_BYTES` long."""


HASHES: dict[HashKind, Callable[..., Hash]] = {
    HashKind.SHA256: hashlib.sha256,
    HashKind.BLAKE3: blake3,
}


def chunk_digest(data: bytes | bytearray | memoryview, kind: HashKind = HashKind.SHA256) -> bytes:
    """Return the digest of a chunk, `DIGEST_BYTES` long."""
    return HASHES[kind](data).digest()


@cache
def zero_digest(length: int, kind: HashKind = HashKind.SHA256) -> bytes:
    """Return the digest of a chunk of ``length`` zeros."""
    return chunk_digest(bytes(length), kind)


def digest_bytes(digest: str) -> bytes:
    """Return the raw bytes of a formatted manifest digest."""
    return bytes.fromhex(digest.rpartition(":")[2])


class Manifest(msgspec.Struct, frozen=True, kw_only=True, dict=True, omit_defaults=True):
    """The chunk digests of one image.

    :param sha256: the hash of the complete content, as 64 lowercase hex digits.
    :param digests: the concatenated digests of all chunks, `DIGEST_BYTES` each. All-zero chunks
        have ordinary digests.
    :param kind: omitted from the encoding for SHA-256, so that the manifests that predate this
        field keep their encoding and therefore their digest.
    """

    sha256: str
    size_bytes: int
    chunk_bytes: int
    digests: bytes
    kind: HashKind = HashKind.SHA256

    @property
    def count(self) -> int:
        """The number of chunks."""
        return len(self.digests) // DIGEST_BYTES

    @cached_property
    def digest(self) -> str:
        """The digest of the manifest itself; see `HashKind.format_digest`."""
        return self.kind.format_digest(chunk_digest(encode(self), self.kind))

    @cached_property
    def compressed(self) -> bytes:
        """The compressed encoding; see `compress`."""
        return compress(self)

    def length(self, index: int) -> int:
        """Return the length of chunk `index` in bytes."""
        return min(self.chunk_bytes, self.size_bytes - index * self.chunk_bytes)

    def range_length(self, start: int, stop: int) -> int:
        """Return the total length of the chunks from `start` up to but excluding `stop`."""
        return min(stop * self.chunk_bytes, self.size_bytes) - start * self.chunk_bytes

    def digest_at(self, index: int) -> bytes:
        """Return the digest of chunk `index`."""
        return self.digests[index * DIGEST_BYTES : (index + 1) * DIGEST_BYTES]

    def is_zero(self, index: int) -> bool:
        """Return whether chunk `index` is all zeros and so need not be transferred."""
        return self.digest_at(index) == zero_digest(self.length(index), self.kind)

    def zero_chunks(self) -> Iterator[int]:
        """Yield the indexes of the all-zero chunks, in order."""
        zero, last = zero_digest(self.chunk_bytes, self.kind), self.count - 1
        offset = 0
        while (offset := self.digests.find(zero, offset, last * DIGEST_BYTES)) >= 0:
            index, misalignment = divmod(offset, DIGEST_BYTES)
            if not misalignment:
                yield index
            offset = (index + 1) * DIGEST_BYTES
        if last >= 0 and self.is_zero(last):  # the last chunk may be shorter
            yield last

    def first_mismatch(self, first: int, data: memoryview) -> int | None:
        """Verify consecutive chunks starting at `first`; return the first bad index, or None."""
        new_hash, step = HASHES[self.kind], self.chunk_bytes
        starts = range(0, max(1, len(data)), step)
        digests = b"".join([new_hash(data[offset : offset + step]).digest() for offset in starts])
        stop = first + len(starts)
        has_expected_length = first >= 0 and len(data) == self.range_length(first, stop)
        if (
            has_expected_length
            and digests == self.digests[first * DIGEST_BYTES : stop * DIGEST_BYTES]
        ):
            return None
        chunks = enumerate(starts, first)
        return next(
            index
            for index, offset in chunks
            if not self.matches(index, data[offset : offset + step])
        )

    def matches(self, index: int, data: bytes | bytearray | memoryview) -> bool:
        """Return whether `data` is chunk `index`. All received data must pass this check."""
        has_expected_length = len(data) == self.length(index)
        return has_expected_length and chunk_digest(data, self.kind) == self.digest_at(index)


def encode(manifest: Manifest) -> bytes:
    """Return the manifest's canonical encoding."""
    return msgspec.msgpack.encode(manifest)


def decode(data: bytes, digest: str) -> Manifest:
    """Verify and decode a manifest from an untrusted source.

    :param digest: the expected digest of the manifest.
    :raises BlixardError: INVALID_ARGUMENT, field ``manifest``, if the digest differs or the
        manifest is malformed.
    """
    kind = HashKind.from_digest(digest)
    if (actual := kind.format_digest(chunk_digest(data, kind))) != digest:
        raise invalid("manifest", f"the manifest's digest is {actual}, not {digest}")
    try:
        manifest = msgspec.msgpack.decode(data, type=Manifest)
    except msgspec.MsgspecError as error:
        raise invalid("manifest", f"the manifest cannot be parsed: {error}") from error
    if manifest.kind is not kind:
        raise invalid(
            "manifest",
            f"the manifest's digest uses {kind}, but its chunk digests use {manifest.kind}",
        )
    chunk, size = manifest.chunk_bytes, manifest.size_bytes
    if not 4096 <= chunk <= MAX_BODY_BYTES or chunk & (chunk - 1) or size < 0:
        raise invalid(
            "manifest",
            f"invalid image size {size} or chunk size {chunk}: the image size must not be "
            f"negative, and the chunk size must be a power of two from 4096 to {MAX_BODY_BYTES}",
        )
    if len(manifest.digests) != -(-size // chunk) * DIGEST_BYTES:
        raise invalid(
            "manifest",
            f"{len(manifest.digests)} bytes of digests do not match an image of {size} bytes with "
            f"{chunk}-byte chunks",
        )
    return manifest


def compress(manifest: Manifest) -> bytes:
    """Encode and compress a manifest. The manifest of a sparse image shrinks considerably."""
    return deflate_metadata(encode(manifest))


def decompress(data: bytes | memoryview, digest: str, size_bytes: int) -> Manifest:
    """Verify and decode the output of `compress`, which may come from an untrusted source.

    :param digest: the expected digest of the manifest.
    :param size_bytes: the size of the image, which limits the decompressed size.
    :raises BlixardError: INVALID_ARGUMENT, field ``manifest``, if the data is invalid.
    """
    return decode(inflate_metadata(data, max_manifest_bytes(size_bytes), "manifest"), digest)


def max_manifest_bytes(size_bytes: int) -> int:
    """Return the maximum length of the manifest of an image of this size, compressed or not."""
    return (size_bytes // 4096 + 1) * DIGEST_BYTES + 1024
