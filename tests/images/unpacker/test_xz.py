"""xz files are decompressed by the xz program, or by Python's decoder if the program is missing."""

from __future__ import annotations

import lzma
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
import zlib
from pathlib import Path

import pytest

from blixard.images.formats.containers import SourceFormat
from blixard.images.unpacker import xz
from blixard.images.unpacker.decompressing import PIECE_BYTES, decompress_file, decompress_streams
from blixard.model.errors import BlixardError

CONTENT = (random.Random(1).randbytes(5000) + bytes(95_000)) * 25


@pytest.fixture(scope="module")
def blocks() -> bytes:
    command = ["xz", "-0", "-T2", "--block-size=300000"]
    return subprocess.run(command, input=CONTENT, capture_output=True, check=True).stdout


@pytest.fixture(params=["program", "python"])
def _decoder(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "python":
        monkeypatch.setattr(xz, "PROGRAM", None)
    assert xz.is_available() == (request.param == "program"), "Debian 12 has xz 5.4"


def content(data: bytes) -> bytes:
    with tempfile.TemporaryFile() as file:
        file.write(data)
        file.seek(0)
        return b"".join(decompress_file(SourceFormat.XZ, file))


@pytest.mark.usefixtures("_decoder")
def test_concatenated_multi_block_and_empty_streams_are_decompressed(blocks: bytes) -> None:
    full_pieces = bytes(2 * PIECE_BYTES)
    data = blocks + bytes(8) + lzma.compress(full_pieces, preset=0) + lzma.compress(b"") + blocks
    small_pieces = (data[at : at + 61] for at in range(0, len(data), 61))
    assert content(data) == CONTENT + full_pieces + CONTENT
    assert (
        b"".join(decompress_streams(SourceFormat.XZ, small_pieces))
        == CONTENT + full_pieces + CONTENT
    )


def test_thousands_of_warnings_do_not_block_the_program() -> None:
    """xz warns about each stream with check type 2, which is reserved and as long as CRC32."""
    stream = bytearray(lzma.compress(b"x", check=lzma.CHECK_CRC32))
    stream[7] = stream[-3] = 2
    stream[8:12] = zlib.crc32(stream[6:8]).to_bytes(4, "little")
    stream[-12:-8] = zlib.crc32(stream[-8:-2]).to_bytes(4, "little")
    assert content(bytes(stream) * 3000) == b"x" * 3000


def test_decoding_continues_on_one_thread_after_a_crash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program, source = tmp_path / "xz", tmp_path / "image.xz"
    program.write_text(
        f'#!/bin/sh\ntest -e "$0.crashed" && exec {xz.PROGRAM} "$@"\n'
        f'touch "$0.crashed"; {xz.PROGRAM} "$@" | head -c 5000; ulimit -c 0; kill -ABRT $$\n'
    )
    program.chmod(0o755)
    monkeypatch.setattr(xz, "PROGRAM", str(program))
    data = b"".join(b"%d," % number for number in range(5000))
    source.write_bytes(lzma.compress(data))
    with source.open("rb") as file:
        assert b"".join(xz.decompress(file.fileno(), 4096)) == data
    assert (tmp_path / "xz.crashed").exists()


@pytest.mark.usefixtures("_decoder")
def test_damage_anywhere_is_found(blocks: bytes) -> None:
    for at in (7, 20, *range(100, len(blocks), len(blocks) // 6), -30, -1):
        changed = bytearray(blocks)
        changed[at] ^= 1
        for data in (blocks[:at], bytes(changed), blocks + blocks[:at]):
            with pytest.raises(BlixardError, match="damaged or truncated"):
                content(data)


CONFINED = """
import subprocess, sys, time
from blixard.dataplane.sidecar.confinement import confine
from blixard.images.unpacker import xz

if confine(program=xz.PROGRAM):
    try:
        subprocess.run(["/bin/true"])
    except PermissionError:
        pass
    else:
        sys.exit("another program may run")
assert xz.is_available()
pieces = xz.decompress(0, 1000)
print(len(next(pieces)), flush=True)
time.sleep(600)
"""


def children_of(pid: int) -> list[int]:
    found = subprocess.run(["pgrep", "-x", "-P", str(pid), "xz"], capture_output=True, check=False)
    return [int(child) for child in found.stdout.split()]


def is_running(pid: int) -> bool:
    try:
        return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False


def test_a_confined_process_runs_xz_with_threads_and_xz_dies_with_it(
    blocks: bytes, tmp_path: Path
) -> None:
    (tmp_path / "disk.xz").write_bytes(blocks)
    with (
        (tmp_path / "disk.xz").open("rb") as file,
        subprocess.Popen(
            [sys.executable, "-c", CONFINED], stdin=file, stdout=subprocess.PIPE
        ) as parent,
    ):
        try:
            assert parent.stdout is not None and parent.stdout.readline() == b"1000\n"
            (child,) = children_of(parent.pid)
            if len(os.sched_getaffinity(0)) > 1:
                assert len(os.listdir(f"/proc/{child}/task")) > 1
            os.kill(child, signal.SIGSTOP)  # so that a closed pipe cannot end it
        finally:
            parent.kill()
    deadline = time.monotonic() + 30
    while is_running(child):
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_xz_killed_by_the_cpu_limit_is_a_timeout(blocks: bytes, tmp_path: Path) -> None:
    (tmp_path / "disk.xz").write_bytes(blocks)
    others = set(children_of(os.getpid()))
    with (tmp_path / "disk.xz").open("rb") as file:
        pieces = xz.decompress(file.fileno(), 1000)
        next(pieces)
        (child,) = set(children_of(os.getpid())) - others
        os.kill(child, signal.SIGKILL)  # as the kernel does at the hard limit
        with pytest.raises(TimeoutError):
            list(pieces)
