from __future__ import annotations

import hashlib

import msgspec
import pytest

from blixard.images.formats.manifest import (
    Manifest,
    chunk_digest,
    compress,
    decode,
    decompress,
    encode,
)
from blixard.model.errors import BlixardError

CONTENT = b"a" * 4096 + b"b" * 4096 + b"tail"


def manifest_of(content: bytes, chunk_bytes: int = 4096) -> Manifest:
    parts = [content[at : at + chunk_bytes] for at in range(0, len(content), chunk_bytes)]
    return Manifest(
        sha256=hashlib.sha256(content).hexdigest(),
        size_bytes=len(content),
        chunk_bytes=chunk_bytes,
        digests=b"".join(map(chunk_digest, parts)),
    )


def test_chunk_matches_only_at_its_own_index() -> None:
    manifest = manifest_of(CONTENT)
    assert (manifest.count, manifest.length(0), manifest.length(2)) == (3, 4096, 4)
    assert manifest.matches(1, memoryview(CONTENT)[4096:8192])
    assert manifest.matches(2, b"tail")
    assert not manifest.matches(0, CONTENT[4096:8192])
    assert not manifest.matches(2, b"tail\0")


def test_encoding_round_trip() -> None:
    manifest = manifest_of(CONTENT)
    assert decode(encode(manifest), manifest.digest) == manifest


def test_holes_compress_well() -> None:
    manifest = manifest_of(CONTENT + bytes(4096 * 10000))
    data = compress(manifest)
    assert len(data) < 5000
    assert decompress(data, manifest.digest, manifest.size_bytes) == manifest
    with pytest.raises(BlixardError, match="longer than"):
        decompress(data, manifest.digest, 4096)


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        ({"chunk_bytes": 5000}, "power of two"),
        ({"chunk_bytes": 0}, "power of two"),
        (
            {"chunk_bytes": 1 << 40, "digests": bytes(32)},
            "power of two",
        ),  # would allocate a 1 TiB buffer
        ({"size_bytes": -1}, "power of two"),
        ({"size_bytes": 9 << 40}, "bytes of digests"),
        ({"digests": b"short"}, "bytes of digests"),
    ],
)
def test_inconsistent_manifest_is_refused(change: dict[str, object], complaint: str) -> None:
    data = encode(msgspec.structs.replace(manifest_of(CONTENT), **change))
    with pytest.raises(BlixardError, match=complaint):
        decode(data, hashlib.sha256(data).hexdigest())


def test_manifest_with_another_digest_is_refused() -> None:
    manifest = manifest_of(CONTENT)
    with pytest.raises(BlixardError, match="not " + manifest.digest):
        decode(encode(manifest_of(b"else")), manifest.digest)


def test_unparsable_manifest_is_refused() -> None:
    with pytest.raises(BlixardError, match="cannot be parsed"):
        decode(b"\xc1", hashlib.sha256(b"\xc1").hexdigest())
