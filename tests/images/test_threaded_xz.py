"""xz files of one block and of many give their content, whichever decoder this host has."""

from __future__ import annotations

import lzma
import os
import random
import subprocess

import pytest

from blixard.images.formats.containers import Form
from blixard.images.unpacker import threaded_xz
from blixard.images.unpacker.decompressing import PIECE_BYTES, decompressed
from blixard.model.errors import BlixardError

CONTENT = (random.Random(1).randbytes(5000) + bytes(95_000)) * 25


@pytest.fixture(scope="module")
def blocks() -> bytes:
    command = ["xz", "-0", "-T2", "--block-size=300000"]
    return subprocess.run(command, input=CONTENT, capture_output=True, check=True).stdout


@pytest.fixture(params=["threads", "python's"])
def _decoder(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "threads":
        monkeypatch.setattr(threaded_xz, "LIBRARY", None)


def content(data: bytes, piece_bytes: int = PIECE_BYTES) -> bytes:
    pieces = (data[at : at + piece_bytes] for at in range(0, len(data), piece_bytes))
    return b"".join(decompressed(Form.XZ, pieces))


@pytest.mark.usefixtures("_decoder")
@pytest.mark.parametrize("piece_bytes", [61, PIECE_BYTES])
def test_streams_of_many_blocks_one_and_none(blocks: bytes, piece_bytes: int) -> None:
    whole_pieces = bytes(2 * PIECE_BYTES)
    others = lzma.compress(whole_pieces, preset=0) + lzma.compress(b"")
    found = content(blocks + bytes(8) + others + blocks, piece_bytes)
    assert found == CONTENT + whole_pieces + CONTENT


@pytest.mark.usefixtures("_decoder")
def test_damage_anywhere_is_found(blocks: bytes) -> None:
    for at in (7, 20, *range(100, len(blocks), len(blocks) // 6), -30, -1):
        changed = bytearray(blocks)
        changed[at] ^= 1
        for data in (blocks[:at], bytes(changed), blocks + blocks[:at]):
            with pytest.raises(BlixardError, match="damaged or cut short"):
                content(data)


def test_blocks_are_decoded_by_threads(blocks: bytes) -> None:
    assert threaded_xz.LIBRARY is not None, "Debian 12 has liblzma 5.4"
    before = set(os.listdir("/proc/self/task"))
    pieces = threaded_xz.stream(threaded_xz.LIBRARY, blocks, iter(()), 1000)
    assert next(pieces) == CONTENT[:1000]
    assert set(os.listdir("/proc/self/task")) - before
    pieces.close()
