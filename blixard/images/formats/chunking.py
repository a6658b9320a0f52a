"""Splits a byte stream into chunks and computes its manifest (the chunk digests). No I/O."""

from __future__ import annotations

from blixard.images.formats.manifest import (
    CHUNK_BYTES,
    HASHES,
    HashKind,
    Manifest,
    chunk_digest,
    zero_digest,
)


class Chunker:
    """Computes the chunk digests of a file from its bytes, fed in order.

    Complete all-zero chunks use a cached digest instead of being hashed.
    """

    def __init__(self, chunk_bytes: int = CHUNK_BYTES, kind: HashKind = HashKind.SHA256) -> None:
        self._kind = kind
        self._chunk_bytes = chunk_bytes
        self._digests = bytearray()
        self._zeros = bytes(chunk_bytes)
        self._size = 0
        self._chunk_hash = HASHES[kind]()  # the hash of the current, incomplete chunk

    def feed(self, data: bytes | bytearray | memoryview) -> None:
        """Append the next bytes."""
        rest = memoryview(data)
        while rest:
            free_bytes = self._chunk_bytes - self._size % self._chunk_bytes
            part = rest[:free_bytes]
            if len(part) == self._chunk_bytes:
                if self._zeros.startswith(part):  # stops at the first non-zero byte
                    self._digests += zero_digest(len(part), self._kind)
                else:
                    self._digests += chunk_digest(part, self._kind)
            else:
                self._chunk_hash.update(part)
                if len(part) == free_bytes:
                    self._end_chunk()
            self._size += len(part)
            rest = rest[free_bytes:]

    def feed_zeros(self, length: int) -> None:
        """Append ``length`` zero bytes."""
        head = min(length, -self._size % self._chunk_bytes)
        self.feed(bytes(head))
        full_chunks, tail = divmod(length - head, self._chunk_bytes)
        self._digests += zero_digest(self._chunk_bytes, self._kind) * full_chunks
        self._size += full_chunks * self._chunk_bytes
        self.feed(bytes(tail))

    def finish(self, sha256: str) -> Manifest:
        """Return the manifest of the bytes fed, given their SHA-256."""
        if self._size % self._chunk_bytes:
            self._end_chunk()
        return Manifest(
            sha256=sha256,
            size_bytes=self._size,
            chunk_bytes=self._chunk_bytes,
            digests=bytes(self._digests),
            kind=self._kind,
        )

    def _end_chunk(self) -> None:
        self._digests += self._chunk_hash.digest()
        self._chunk_hash = HASHES[self._kind]()
