"""What two nodes say to each other about an image over a link: MessagePack headers. Pure.

The fetching side begins with `Begin`; where it asks for the manifest, `ManifestPart`s come first.
Then it may send `Alike`, sends `Ask` and `Unask`, and gets `Give` or `Patches`, and `News`.
"""

from __future__ import annotations

from typing import Annotated, NamedTuple

import msgspec

from blixard.images.manifest import Kind
from blixard.lanes.ports import LinkBroken
from blixard.model.transfer import Priority

Node = Annotated[str, msgspec.Meta(max_length=253)]
"""A node's name, as far as a stranger's word for it is handed on."""


MOST_SAID = 300
"""Characters of a stranger's reason that are handed on."""


class Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The base of all messages."""


class Begin(Message, tag=0, frozen=True):
    """The fetching side's first words.

    :param manifest: whether it wants the manifest; else it goes on with `Ask`.
    :param place: which of the `places` whole copies that it knows it takes this one for, so that
        each begins with other pieces.
    :param kinds: of manifest that it takes. Versions that know only one neither say nor hear it.
    """

    manifest: bool
    priority: Priority = Priority.PREFETCH
    place: Annotated[int, msgspec.Meta(ge=0)] = 0
    places: Annotated[int, msgspec.Meta(ge=1)] = 1
    kinds: Annotated[tuple[Kind, ...], msgspec.Meta(min_length=1)] = (Kind.SHA256,)


class ManifestPart(Message, tag=1, frozen=True):
    """The next bytes of the packed manifest, as its body.

    :param digest: the manifest's own.
    :param total_bytes: of the packed manifest.
    """

    digest: str
    total_bytes: int


class Ask(Message, tag=2, frozen=True):
    """What the fetching side wants, and what it has.

    :param pieces: each piece with the chunks it wants of it, as bits: 1 for the first chunk.
    :param urgent: somebody waits for these very bytes: before all else.
    :param got: pieces that are whole on the fetching side since it last said so.
    """

    pieces: tuple[tuple[int, int], ...] = ()
    urgent: bool = False
    got: tuple[int, ...] = ()


class Unask(Message, tag=3, frozen=True):
    """Pieces that have come from elsewhere: they need not be sent if they were not yet."""

    pieces: tuple[int, ...]


class Give(Message, tag=4, frozen=True):
    """Chunks of a piece, the body being their bytes in order.

    :param chunks: which of the piece's, as in `Ask`.
    :param news: as in `News`.
    """

    piece: int
    chunks: int
    news: tuple[int, ...] = ()


class News(Message, tag=5, frozen=True):
    """More pieces that may be asked for.

    :param partly: it has more than it shows, and shows it to those who say what they got.
    """

    pieces: tuple[int, ...]
    partly: bool = False


class Alike(Message, tag=7, frozen=True):
    """What chunks may be given as patches against.

    :param images: the SHA-256s of images that the fetching side has, those most alike first.
    :param sparing: whether patches are wanted also where the wire is fast.
    :param packer: see `images.clusters.packer`; 0: nothing is to be packed on the fetching side.
    """

    images: tuple[str, ...]
    sparing: bool = False
    packer: int = 0


class Part(NamedTuple):
    """Some of the bytes of a piece, as a patch; see `images.patching`.

    :param patch_bytes: how long the patch is.
    :param references: the parts of the base that it points into; see `images.contents`.
    :param content_bytes: what it gives.
    :param start: where that is to be packed (see `images.clusters`), these bytes of it are meant.
    :param stop: 0 where nothing is to be packed.
    """

    patch_bytes: int
    references: tuple[int, ...]
    content_bytes: int
    start: int = 0
    stop: int = 0

    @property
    def length(self) -> int:
        """The bytes of the piece that it gives."""
        return self.stop - self.start if self.stop else self.content_bytes


class Patches(Message, tag=8, frozen=True):
    """As `Give`, the body being patches that give the chunks' bytes in order.

    :param base: the SHA-256 of the image that they point into; '' for none.
    """

    piece: int
    chunks: int
    base: str
    parts: tuple[Part, ...]
    news: tuple[int, ...] = ()


class Refuse(Message, tag=6, frozen=True):
    """Why nothing comes, or nothing more. The link ends."""

    reason: str

    @property
    def said(self) -> str:
        """The reason as people can be shown it, whoever gave it."""
        cut = self.reason[:MOST_SAID]
        return "".join(one if one.isprintable() else "?" for one in cut)


class Readers(Message, tag=9, frozen=True):
    """Other nodes that fetch the image too: they may be asked as well."""

    nodes: tuple[Node, ...]


FromFetching = Begin | Ask | Unask | Alike
FromServing = ManifestPart | Give | Patches | News | Refuse | Readers

_encoder = msgspec.msgpack.Encoder()
_from_fetching = msgspec.msgpack.Decoder(FromFetching)
_from_serving = msgspec.msgpack.Decoder(FromServing)


def encode(message: FromFetching | FromServing) -> bytes:
    """The message as a frame's header."""
    return _encoder.encode(message)


def from_fetching(header: bytes) -> FromFetching:
    """What the fetching side said. :raises LinkBroken: when it is nothing it may say."""
    try:
        return _from_fetching.decode(header)
    except msgspec.MsgspecError as error:
        raise LinkBroken(f"it said what makes no sense: {error}") from error


def from_serving(header: bytes) -> FromServing:
    """What the serving side said. :raises LinkBroken: when it is nothing it may say."""
    try:
        return _from_serving.decode(header)
    except msgspec.MsgspecError as error:
        raise LinkBroken(f"it said what makes no sense: {error}") from error
