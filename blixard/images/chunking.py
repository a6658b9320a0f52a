"""How the bytes of a file become the chunks of its manifest. Pure."""

from __future__ import annotations

from blixard.images.manifest import CHUNK_BYTES, HASHES, Kind, Manifest, chunk_digest, zero_digest


class Chunker:
    """Takes a file's bytes in order and gives the digests of its chunks.

    Whole chunks of zeros are not hashed.
    """

    def __init__(self, chunk_bytes: int = CHUNK_BYTES, kind: Kind = Kind.SHA256) -> None:
        self._kind = kind
        self._chunk_bytes = chunk_bytes
        self._digests = bytearray()
        self._zeros = bytes(chunk_bytes)
        self._size = 0
        self._begun = HASHES[kind]()  # of the chunk that is not yet whole

    def feed(self, data: bytes | bytearray | memoryview) -> None:
        """Take in the next bytes."""
        rest = memoryview(data)
        while rest:
            room = self._chunk_bytes - self._size % self._chunk_bytes
            part = rest[:room]
            if len(part) == self._chunk_bytes:
                if self._zeros.startswith(part):  # which ends at the first other byte
                    self._digests += zero_digest(len(part), self._kind)
                else:
                    self._digests += chunk_digest(part, self._kind)
            else:
                self._begun.update(part)
                if len(part) == room:
                    self._end_chunk()
            self._size += len(part)
            rest = rest[room:]

    def feed_zeros(self, length: int) -> None:
        """Take in ``length`` zeros."""
        head = min(length, -self._size % self._chunk_bytes)
        self.feed(bytes(head))
        whole, tail = divmod(length - head, self._chunk_bytes)
        self._digests += zero_digest(self._chunk_bytes, self._kind) * whole
        self._size += whole * self._chunk_bytes
        self.feed(bytes(tail))

    def finish(self, sha256: str) -> Manifest:
        """The manifest of what was taken in, whose SHA-256 is given."""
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
        self._digests += self._begun.digest()
        self._begun = HASHES[self._kind]()
