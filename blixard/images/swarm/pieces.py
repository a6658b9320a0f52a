"""Divides an image into pieces, the unit of transfer, and represents sets of pieces. No I/O.

A piece is a run of chunks that is requested, sent and announced together. The chunk remains the
unit of verification. The piece size depends only on the image, so all nodes agree on it.

A set of pieces is an integer in which bit n is set if piece n is a member. Python's integer
operations then work on entire sets at memory speed, even for large images.
"""

from __future__ import annotations

from collections.abc import Iterable

from blixard.dataplane.channel.ports import MAX_BODY_BYTES
from blixard.images.formats.manifest import Manifest

TARGET_PIECE_COUNT = 2048
"""The piece size grows if an image has more pieces than this.

A lower target would make the pieces larger. That would delay the other nodes, because a node can
pass on a piece only once the piece is complete.
"""

BATCH_CHUNKS_MAX = 16
"""The maximum number of chunks in a batch, which is a run of pieces that is sent as one frame."""


class PieceLayout:
    """Maps the chunks of one image to pieces.

    :param chunks_per_piece: the number of chunks in each piece except the last.
    :param pieces_per_batch: the maximum number of pieces in one frame.
    """

    def __init__(self, manifest: Manifest) -> None:
        max_chunks = max(1, MAX_BODY_BYTES // manifest.chunk_bytes)
        per_piece = 1
        while per_piece < max_chunks and manifest.count > per_piece * TARGET_PIECE_COUNT:
            per_piece *= 2
        self.chunks_per_piece = per_piece
        self.chunk_count = manifest.count
        self.count = -(-manifest.count // per_piece)
        self.piece_bytes = per_piece * manifest.chunk_bytes
        self.pieces_per_batch = max(1, min(max_chunks, BATCH_CHUNKS_MAX) // per_piece)

    def chunks_of(self, piece: int, count: int = 1) -> range:
        """Return the chunk indexes of a piece, or of `count` consecutive pieces."""
        start = piece * self.chunks_per_piece
        return range(start, min(start + count * self.chunks_per_piece, self.chunk_count))

    def join_masks(self, masks: Iterable[int]) -> int:
        """Return the chunk mask of a batch, given the masks of its pieces in order."""
        return sum(mask << place * self.chunks_per_piece for place, mask in enumerate(masks))

    def split_mask(self, piece: int, chunks: int, count: int) -> list[tuple[int, int]]:
        """Return each piece of a batch with its chunk mask; the reverse of `join_masks`."""
        width = self.chunks_per_piece
        return [
            (piece + place, chunks >> place * width & (1 << width) - 1) for place in range(count)
        ]

    def selected_chunks(self, piece: int, chunks: int) -> list[int]:
        """Return the chunk indexes that the mask `chunks` selects.

        Bit 0 stands for the piece's first chunk.
        """
        return [
            chunk for position, chunk in enumerate(self.chunks_of(piece)) if chunks >> position & 1
        ]

    def pieces_containing(self, chunks: Iterable[int]) -> int:
        """Return the set of the pieces that contain at least one of the chunks."""
        return piece_set({chunk // self.chunks_per_piece for chunk in chunks}, self.count)


def piece_set(pieces: Iterable[int], count: int) -> int:
    """Return the set that contains the given pieces.

    :param count: the total number of pieces. Out-of-range numbers from a peer are ignored.
    """
    bits = bytearray(-(-count // 8))
    for piece in pieces:
        if 0 <= piece < count:
            bits[piece >> 3] |= 1 << (piece & 7)
    return int.from_bytes(bits, "little")


def first_piece(pieces: int) -> int:
    """Return the first piece of a non-empty set."""
    return (pieces & -pieces).bit_length() - 1
