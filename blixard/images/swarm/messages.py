"""Defines the image transfer protocol. Each message is a MessagePack frame header. No I/O.

The fetching side starts with `Begin`. If `Begin` requests the manifest, the serving side first
sends `ManifestPart` messages. The fetching side may then send `PatchBases`, followed by
`RequestPieces` and `CancelPieces`, and receives `PieceData` or `Patches`, and `HavePieces`.

A chunk is the unit of verification, and the manifest lists the digests of all chunks. A piece is a
run of chunks that is transferred together. A holder is a node that has the complete image. A patch
is a delta against a base image that both sides have.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, NamedTuple

import msgspec

from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.images.formats.manifest import HashKind
from blixard.images.swarm.pieces import BATCH_CHUNKS_MAX
from blixard.model.transfer import Priority

Node = Annotated[str, msgspec.Meta(max_length=253)]
"""A node name received from a peer. Its length is limited because names are passed on to peers."""


REASON_CHARACTERS_MAX = 300
"""The maximum number of characters of a peer's refusal that are shown."""


class Locality(IntEnum):
    """The location of the fetching side, relative to the serving side."""

    NEARBY = 0  # in the same region
    DISTANT = 1  # in another region, whose nodes divide the pieces among themselves
    DISTANT_ALONE = 2  # in another region, where no other node fetches the image


class Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The base of all messages."""


class Begin(Message, tag=0, frozen=True):
    """The first message of the fetching side.

    :param manifest: whether the serving side must send the manifest first.
    :param place: the serving node's index in the fetching side's list of holders. `places` is the
        length of that list. The index lets each holder start with different pieces.
    :param kinds: the accepted hash algorithms for the manifest.
    :param locality: where the fetching side is.
    :param accepts_batches: always true. Without it, version 0.19.0 sends each piece in its own
        `PieceData`.
    """

    manifest: bool
    priority: Priority = Priority.PREFETCH
    place: Annotated[int, msgspec.Meta(ge=0)] = 0
    places: Annotated[int, msgspec.Meta(ge=1)] = 1
    kinds: Annotated[tuple[HashKind, ...], msgspec.Meta(min_length=1)] = (HashKind.SHA256,)
    locality: Locality = Locality.NEARBY
    accepts_batches: bool = True


class ManifestPart(Message, tag=1, frozen=True):
    """Carries the next part of the compressed manifest in the frame body.

    :param digest: the digest of the manifest.
    :param total_bytes: the length of the compressed manifest.
    """

    digest: str
    total_bytes: int


class RequestPieces(Message, tag=2, frozen=True):
    """Requests pieces, and reports the pieces that the fetching side has received.

    :param pieces: pairs of a piece and a bit mask of its wanted chunks (lowest bit: first chunk).
    :param urgent: a guest is waiting for these bytes, so they are sent before all others.
    :param got: the pieces that the fetching side has completed since its last report.
    """

    pieces: tuple[tuple[int, int], ...] = ()
    urgent: bool = False
    got: tuple[int, ...] = ()


class CancelPieces(Message, tag=3, frozen=True):
    """Cancels the requests for pieces that have arrived from another node."""

    pieces: tuple[int, ...]


class PieceData(Message, tag=4, frozen=True):
    """Carries chunks of one piece or of a batch of pieces, concatenated in the frame body.

    :param chunks: the bit mask of the included chunks, as in `RequestPieces`. In a batch, the mask
        continues across the pieces.
    :param news: further pieces that the sender announces as available.
    :param count: the number of consecutive pieces in the batch, starting with `piece`.
    """

    piece: int
    chunks: int
    news: tuple[int, ...] = ()
    count: Annotated[int, msgspec.Meta(ge=1, le=BATCH_CHUNKS_MAX)] = 1


class HavePieces(Message, tag=5, frozen=True):
    """Announces more pieces that can be requested.

    :param partly: true if the sender has the complete image but announces only some of its pieces,
        and announces more as the fetching side reports received pieces in `RequestPieces`.
    :param claimed: the pieces that the sender has requested from another region; see
        `blixard.images.swarm.regions`.
    :param chunks: single chunks that the sender has fetched because a guest is reading the image,
        as pairs of a piece and a bit mask. These chunks can be requested although their piece is
        incomplete.
    """

    pieces: tuple[int, ...]
    partly: bool = False
    claimed: tuple[int, ...] = ()
    chunks: tuple[tuple[int, int], ...] = ()


class PatchBases(Message, tag=7, frozen=True):
    """Lists the images that the serving side may use as bases for patches.

    :param images: the SHA-256 hashes of images that the fetching side has, most similar first.
    :param sparing: whether to send patches even on a fast link.
    :param packer: identifies the fetching side's zlib, so that the serving side can tell whether
        both sides compress qcow2 clusters identically; see
        `blixard.images.download.qcow2_clusters.zlib_fingerprint`. 0 means that the fetching side
        must not be asked to recompress clusters.
    """

    images: tuple[str, ...]
    sparing: bool = False
    packer: int = 0


class PatchPart(NamedTuple):
    """Describes one patch, which yields part of a piece; see `blixard.images.download.delta`.

    :param patch_bytes: the length of the patch.
    :param references: the base image's parts that the patch refers to; see
        `blixard.images.download.delta_sources`.
    :param content_bytes: the length of the patch's output.
    :param start: used only if the patch yields a decompressed qcow2 cluster. The fetching side
        compresses the cluster again (see `blixard.images.download.qcow2_clusters`), and takes the
        range of the result that starts at this offset.
    :param stop: the end of that range, or 0 if the output is used as it is.
    """

    patch_bytes: int
    references: tuple[int, ...]
    content_bytes: int
    start: int = 0
    stop: int = 0

    @property
    def length(self) -> int:
        """The number of bytes that this part contributes to the piece."""
        return self.stop - self.start if self.stop else self.content_bytes


class Patches(Message, tag=8, frozen=True):
    """Like `PieceData`, but the body holds patches that yield the chunks' bytes in order.

    :param base: the SHA-256 of the image that the patches refer to, or '' for none.
    """

    piece: int
    chunks: int
    base: str
    parts: tuple[PatchPart, ...]
    news: tuple[int, ...] = ()


class Refuse(Message, tag=6, frozen=True):
    """Gives the reason why the serving side refuses or stops serving. The link then ends."""

    reason: str

    @property
    def printable_reason(self) -> str:
        """The untrusted reason as printable text of limited length."""
        cut = self.reason[:REASON_CHARACTERS_MAX]
        return "".join(character if character.isprintable() else "?" for character in cut)


class Readers(Message, tag=9, frozen=True):
    """Lists other nodes that are fetching the image and can be used as sources too."""

    nodes: tuple[Node, ...]


FetcherMessage = Begin | RequestPieces | CancelPieces | PatchBases
ServerMessage = ManifestPart | PieceData | Patches | HavePieces | Refuse | Readers

_encoder = msgspec.msgpack.Encoder()
_fetcher_decoder = msgspec.msgpack.Decoder(FetcherMessage)
_server_decoder = msgspec.msgpack.Decoder(ServerMessage)


def encode(message: FetcherMessage | ServerMessage) -> bytes:
    """Encode a message as a frame header."""
    return _encoder.encode(message)


def decode_from_fetcher(header: bytes) -> FetcherMessage:
    """Decode a message from the fetching side.

    :raises LinkBrokenError: if the message is invalid.
    """
    try:
        return _fetcher_decoder.decode(header)
    except msgspec.MsgspecError as error:
        raise LinkBrokenError(f"the peer sent an invalid message: {error}") from error


def decode_from_server(header: bytes) -> ServerMessage:
    """Decode a message from the serving side.

    :raises LinkBrokenError: if the message is invalid.
    """
    try:
        return _server_decoder.decode(header)
    except msgspec.MsgspecError as error:
        raise LinkBrokenError(f"the peer sent an invalid message: {error}") from error
