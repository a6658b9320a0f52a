"""Where what neighbours give becomes a part of the image: verified, on the disk, and shared."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from blixard.images.arriving import Arriving, WrongChunk, arrive
from blixard.images.manifest import Manifest
from blixard.images.patching import BadPatch
from blixard.images.reusing import reuse
from blixard.images.swarm import messages as m
from blixard.images.swarm.beginning import Wrong
from blixard.images.swarm.patched import Patched
from blixard.images.swarm.shared import Shared
from blixard.model.errors import BlixardError, Code

MOST_ALIKE = 8
"""Older images that are offered as the ground for patches."""


class Intake:
    """One image that arrives. For any number of threads, but for `close`.

    Takes what other images here have of it first.

    :param is_confirmed: see `FetchOrder`.
    :param copied: called while it does, with the bytes so far; what it raises ends that.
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
        """The set of the pieces that are not whole."""
        return self.shared.pieces.touched_by(self.arriving.missing())

    def missing_chunks(self, piece: int) -> int:
        """The chunks of a piece that are not here, as bits."""
        return self.arriving.lacks(self.shared.pieces.chunks_of(piece))

    def done_bytes(self) -> int:
        """How much of the image is here, holes counted."""
        return self.manifest.size_bytes - self.arriving.missing_bytes()

    def take(self, message: m.Give | m.Patches, body: memoryview) -> int:
        """Verify and store what a neighbour gave; how many bytes of that are new.

        :raises Wrong: when it is something else than it should be.
        :raises BlixardError: RESOURCE_EXHAUSTED when the disk is full.
        """
        if not 0 <= message.piece < self.shared.pieces.count:
            raise Wrong(f"it sent a piece {message.piece}, which there is not")
        start, new_bytes = 0, 0
        try:
            if isinstance(message, m.Patches):
                chosen = self.shared.pieces.chosen(message.piece, message.chunks)
                body = memoryview(self.patched.chunks(chosen, message, body))
            runs = self.shared.runs(message.piece, message.chunks)
            if len(body) != (expected := sum(data_bytes for _, data_bytes in runs)):
                raise Wrong(f"it sent {len(body)} bytes in the place of {expected}")
            for first, data_bytes in runs:
                new_bytes += self.arriving.put(first, body[start : start + data_bytes])
                start += data_bytes
        except WrongChunk as error:
            raise Wrong(f"it sent wrong bytes: {error}") from error
        except BadPatch as error:
            raise Wrong(f"it sent a wrong patch: {error}") from error
        return new_bytes

    def saved(self, message: m.Give | m.Patches, wire_bytes: int) -> float:
        """By how many pieces' worth a message was shorter than the chunks in it."""
        if isinstance(message, m.Give):
            return 0.0
        pieces = self.shared.pieces
        chosen = pieces.chosen(message.piece, message.chunks)
        return (sum(map(self.manifest.length, chosen)) - wire_bytes) / pieces.bytes

    def close(self, why: BaseException | None = None) -> None:
        """Let go of it. Others go on reading what they began to read.

        What has arrived is kept, unless `why` it ends is that the disk is full.
        """
        self.shared.announce()
        self.shared.release()
        self.patched.close()
        _let_go(self.arriving, why)


def _let_go(arriving: Arriving, why: BaseException | None) -> None:
    if isinstance(why, BlixardError) and why.code is Code.RESOURCE_EXHAUSTED:
        arriving.discard()  # guests on this disk stand still until there is room
    else:
        arriving.close()
