"""Fuzzes the messages that nodes exchange during an image transfer."""

from __future__ import annotations

import hashlib
import random
from collections.abc import Callable
from functools import cache

from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.images.download.delta import BadPatchError, apply_patch, make_patch
from blixard.images.formats import manifest
from blixard.images.formats.bitmap import Bitmap
from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import CHUNK_BYTES, Manifest
from blixard.images.swarm import messages as m
from blixard.images.swarm.pieces import PieceLayout, piece_set
from blixard.model.errors import BlixardError
from tests.system.fuzz.mutations import bytes_mutated

_PIECES = 40
_OLDER = bytes(range(256)) * 256


def image_peer(rng: random.Random) -> bool:
    """Feed mutated messages, manifests, bitmaps and patches to their decoders."""
    samples, read = rng.choice(_decoders())
    data = bytes_mutated(rng, rng.choice(samples), rng.choice(samples))
    try:
        read(data)
    except (BlixardError, LinkBrokenError, BadPatchError):
        return False
    return True


def _from_serving(data: bytes) -> None:
    message = m.decode_from_server(data)
    if isinstance(message, m.PieceData | m.HavePieces):
        piece_set(message.news if isinstance(message, m.PieceData) else message.pieces, _PIECES)
    if isinstance(message, m.Refuse):
        assert (
            message.printable_reason.isprintable()
            and len(message.printable_reason) <= m.REASON_CHARACTERS_MAX
        )


def _from_fetching(data: bytes) -> None:
    message = m.decode_from_fetcher(data)
    if isinstance(message, m.Begin):
        range(message.place, _PIECES, message.places)


def _manifest(data: bytes) -> None:
    """Decode with the correct digest, because a malicious peer can compute it too."""
    found = manifest.decode(data, hashlib.sha256(data).hexdigest())
    assert all(0 < found.length(index) <= found.chunk_bytes for index in range(found.count))
    assert PieceLayout(found).piece_bytes <= 1 << 20


def _bitmap(data: bytes) -> None:
    assert all(0 <= index < _PIECES for index in Bitmap.decode(data, _PIECES))


def _patch(data: bytes) -> None:
    assert len(apply_patch(data, _OLDER, CHUNK_BYTES)) == CHUNK_BYTES


@cache
def _image() -> Manifest:
    chunker = Chunker()
    chunker.feed(_OLDER * 3 + bytes(5000))
    return chunker.finish("ab" * 32)


@cache
def _decoders() -> tuple[tuple[tuple[bytes, ...], Callable[[bytes], None]], ...]:
    """Return pairs of valid samples and their decoder."""
    serving = (
        m.ManifestPart("ab" * 32, 100),
        m.PieceData(3, 5, (1, 2)),
        m.HavePieces((1, 2, 3), partly=True),
        m.Refuse("no"),
        m.Patches(1, 3, "ab" * 32, ((10, (1, 2)), (5, ()))),
        m.Readers(("n1", "n2")),
    )
    fetching = (
        m.Begin(True, place=1, places=3),
        m.RequestPieces(((1, 1), (2, 3)), urgent=True, got=(4,)),
        m.CancelPieces((1, 2)),
        m.PatchBases(("ab" * 32,), sparing=True),
    )
    older = _OLDER[:CHUNK_BYTES]
    return (
        (tuple(map(m.encode, serving)), _from_serving),
        (tuple(map(m.encode, fetching)), _from_fetching),
        ((manifest.encode(_image()),), _manifest),
        ((Bitmap(_PIECES, (1, 2, 30)).encode(),), _bitmap),
        ((make_patch(older), make_patch(older[::-1], _OLDER)), _patch),
    )
