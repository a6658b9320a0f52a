"""Verifies the image data received from peers, writes it, and offers it to other peers.

An image's manifest lists the digests of the image's chunks. On a slow link, a peer sends patches,
which are deltas against a similar image (the base) that both nodes have.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from blixard.images.download.dedup import reuse_local_chunks
from blixard.images.download.delta import BadPatchError
from blixard.images.download.incoming import ChunkMismatchError, IncomingImage, open_incoming
from blixard.images.formats.manifest import Manifest
from blixard.images.swarm import messages as m
from blixard.images.swarm.manifest_exchange import InvalidPeerDataError
from blixard.images.swarm.patch_decoder import PatchDecoder
from blixard.images.swarm.shared import SharedImage
from blixard.model.errors import BlixardError, Code

PATCH_BASES_MAX = 8
"""The maximum number of local images that are offered as bases for patches."""


class PieceReceiver:
    """The receiving side of one incoming image. Thread-safe, except for `close`.

    The constructor first copies the chunks that other local images contain.

    :param is_confirmed: whether two nodes have verified that the manifest belongs to the image.
    :param on_reused: called during that copy with the bytes copied so far; may raise to stop it.
    :raises BlixardError: CONFLICT if the image is already being received; RESOURCE_EXHAUSTED;
        INTERNAL.
    """

    def __init__(
        self,
        root: Path,
        manifest: Manifest,
        on_reused: Callable[[int], None],
        *,
        is_confirmed: bool,
    ) -> None:
        self.manifest = manifest
        self.incoming = incoming = open_incoming(root, manifest, is_confirmed=is_confirmed)
        try:
            similar_images = reuse_local_chunks(
                root, incoming, lambda: on_reused(incoming.reused_bytes)
            )[:PATCH_BASES_MAX]
            incoming.check_free_space()
            self.patch_decoder = PatchDecoder(root, manifest, similar_images)
            self.shared = SharedImage(manifest, incoming.fileno(), is_complete=False)
        except BaseException as error:
            _close_or_discard(incoming, error)
            raise
        missing = self.missing()
        count = self.shared.pieces.count
        self.shared.add(piece for piece in range(count) if not missing >> piece & 1)

    def missing(self) -> int:
        """Return the incomplete pieces (runs of chunks) as a bit mask."""
        return self.shared.pieces.pieces_containing(self.incoming.missing())

    def missing_chunks(self, piece: int) -> int:
        """Return the missing chunks of a piece as a bit mask."""
        return self.incoming.missing_mask(self.shared.pieces.chunks_of(piece))

    def done_bytes(self) -> int:
        """Return the bytes of the image that are present, including holes."""
        return self.manifest.size_bytes - self.incoming.missing_bytes()

    def store(self, message: m.PieceData | m.Patches, body: memoryview) -> int:
        """Verify and store the chunks in a message; return the number of new bytes.

        :raises InvalidPeerDataError: if the data is invalid.
        :raises BlixardError: RESOURCE_EXHAUSTED if the disk is full.
        """
        count = message.count if isinstance(message, m.PieceData) else 1
        for piece in (message.piece, message.piece + count - 1):
            if not 0 <= piece < self.shared.pieces.count:
                raise InvalidPeerDataError(f"the peer sent piece {piece}, which does not exist")
        start, new_bytes = 0, 0
        try:
            if isinstance(message, m.Patches):
                chunk_indexes = self.shared.pieces.selected_chunks(message.piece, message.chunks)
                body = memoryview(self.patch_decoder.decode(chunk_indexes, message, body))
            runs = self.shared.runs(message.piece, message.chunks, count)
            if len(body) != (expected := sum(data_bytes for _, data_bytes in runs)):
                raise InvalidPeerDataError(f"the peer sent {len(body)} bytes instead of {expected}")
            for first, data_bytes in runs:
                new_bytes += self.incoming.put(first, body[start : start + data_bytes])
                start += data_bytes
        except ChunkMismatchError as error:
            raise InvalidPeerDataError(f"the peer sent corrupt data: {error}") from error
        except BadPatchError as error:
            raise InvalidPeerDataError(f"the peer sent an invalid patch: {error}") from error
        return new_bytes

    def saved_pieces(self, message: m.PieceData | m.Patches, network_bytes: int) -> float:
        """Return the bytes that a message saved by using patches, divided by the piece size."""
        if isinstance(message, m.PieceData):
            return 0.0
        pieces = self.shared.pieces
        chunk_indexes = pieces.selected_chunks(message.piece, message.chunks)
        return (sum(map(self.manifest.length, chunk_indexes)) - network_bytes) / pieces.piece_bytes

    def close(self, error: BaseException | None = None) -> None:
        """Close the incoming image. Peers that are already fetching from it can continue.

        The received data is kept, unless `error` reports a full disk.
        """
        self.shared.announce()
        self.shared.release()
        self.patch_decoder.close()
        _close_or_discard(self.incoming, error)


def _close_or_discard(incoming: IncomingImage, error: BaseException | None) -> None:
    if isinstance(error, BlixardError) and error.code is Code.RESOURCE_EXHAUSTED:
        # Free the space now, because guests on a full disk are paused until space is available.
        incoming.discard()
    else:
        incoming.close()
