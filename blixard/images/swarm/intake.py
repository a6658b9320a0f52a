"""Verifies the data received from neighbours, writes it, and makes it available to readers."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from blixard.images.download.dedup import reuse
from blixard.images.download.delta import BadPatch
from blixard.images.download.incoming import Arriving, WrongChunk, arrive
from blixard.images.formats.manifest import Manifest
from blixard.images.swarm import messages as m
from blixard.images.swarm.beginning import Wrong
from blixard.images.swarm.patched import Patched
from blixard.images.swarm.shared import Shared
from blixard.model.errors import BlixardError, Code

MOST_ALIKE = 8
"""The maximum number of local images that are offered as bases for patches."""


class Intake:
    """The receiving side of one incoming image. Thread-safe, except for `close`.

    The constructor first copies the chunks that other local images contain.

    :param is_confirmed: see `FetchOrder`.
    :param copied: called during that copy with the bytes copied so far; may raise to stop it.
    :raises BlixardError: as `arrive` does.
    """

    def __init__(
        self, root: Path, manifest: Manifest, copied: Callable[[int], None], *, is_confirmed: bool
    ) -> None:
        self.manifest = manifest
        self.arriving = arriving = arrive(root, manifest, is_confirmed=is_confirmed)
        try:
            alike = reuse(root, arriving, lambda: copied(arriving.reused_bytes))[:MOST_ALIKE]
            arriving.check_room()
            self.patched = Patched(root, manifest, alike)
            self.shared = Shared(manifest, arriving.fileno(), whole=False)
        except BaseException as error:
            _let_go(arriving, error)
            raise
        missing = self.missing()
        count = self.shared.pieces.count
        self.shared.add(piece for piece in range(count) if not missing >> piece & 1)

    def missing(self) -> int:
        """Return the set of incomplete pieces."""
        return self.shared.pieces.touched_by(self.arriving.missing())

    def missing_chunks(self, piece: int) -> int:
        """Return the missing chunks of a piece as a bit mask."""
        return self.arriving.lacks(self.shared.pieces.chunks_of(piece))

    def done_bytes(self) -> int:
        """Return the bytes of the image that are present, including holes."""
        return self.manifest.size_bytes - self.arriving.missing_bytes()

    def take(self, message: m.Give | m.Patches, body: memoryview) -> int:
        """Verify and store the chunks in a message; return the number of new bytes.

        :raises Wrong: if the data is invalid.
        :raises BlixardError: RESOURCE_EXHAUSTED if the disk is full.
        """
        if not 0 <= message.piece < self.shared.pieces.count:
            raise Wrong(f"the peer sent piece {message.piece}, which does not exist")
        start, new_bytes = 0, 0
        try:
            if isinstance(message, m.Patches):
                chosen = self.shared.pieces.chosen(message.piece, message.chunks)
                body = memoryview(self.patched.chunks(chosen, message, body))
            runs = self.shared.runs(message.piece, message.chunks)
            if len(body) != (expected := sum(data_bytes for _, data_bytes in runs)):
                raise Wrong(f"the peer sent {len(body)} bytes instead of {expected}")
            for first, data_bytes in runs:
                new_bytes += self.arriving.put(first, body[start : start + data_bytes])
                start += data_bytes
        except WrongChunk as error:
            raise Wrong(f"the peer sent corrupt data: {error}") from error
        except BadPatch as error:
            raise Wrong(f"the peer sent an invalid patch: {error}") from error
        return new_bytes

    def saved(self, message: m.Give | m.Patches, wire_bytes: int) -> float:
        """Return the network traffic that a message saved by using patches, in units of pieces."""
        if isinstance(message, m.Give):
            return 0.0
        pieces = self.shared.pieces
        chosen = pieces.chosen(message.piece, message.chunks)
        return (sum(map(self.manifest.length, chosen)) - wire_bytes) / pieces.bytes

    def close(self, why: BaseException | None = None) -> None:
        """Close the incoming image. Readers that are already connected can continue.

        The received data is kept, unless the error `why` reports a full disk.
        """
        self.shared.announce()
        self.shared.release()
        self.patched.close()
        _let_go(self.arriving, why)


def _let_go(arriving: Arriving, why: BaseException | None) -> None:
    if isinstance(why, BlixardError) and why.code is Code.RESOURCE_EXHAUSTED:
        arriving.discard()  # guests on a full disk are paused until space is freed
    else:
        arriving.close()
