"""Files of a VM on their way, over a socket that may be cut anywhere."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from blixard.hypervisor.disks import offline_stream
from blixard.hypervisor.disks.offline_stream import FileEntry, TransferManifest
from blixard.model.errors import BlixardError, Code

MIB = 1 << 20
SIZE = 64 * MIB
DATA = {0: b"first", 5 * MIB + 7: b"in the middle", SIZE - 4: b"last"}


def always(done: int, total: int) -> bool:
    return True


def sparse(path: Path) -> Path:
    with path.open("wb") as file:
        file.truncate(SIZE)
        for offset, data in DATA.items():
            file.seek(offset)
            file.write(data)
    return path


def carried(
    files: dict[str, Path],
    take: Callable[[socket.socket], object],
    going: offline_stream.BlockingProgressCallback = always,
) -> tuple[Future[bool], Future[object]]:
    """What both ends come to, once they have ended."""
    here, there = socket.socketpair()

    def send() -> bool:
        with here:
            return offline_stream.send(here, files, b"notes", on_progress=going)

    def receive() -> object:
        with there:
            return take(there)

    with ThreadPoolExecutor(2) as threads:
        return threads.submit(send), threads.submit(receive)


def test_files_arrive_whole_and_sparse(tmp_path: Path):
    source = {"a": sparse(tmp_path / "a"), "b": tmp_path / "b", "empty": tmp_path / "empty"}
    source["b"].write_bytes(os.urandom(3 * MIB + 1))
    source["empty"].touch()
    target = tmp_path / "target"
    target.mkdir()
    (target / "a").write_bytes(b"x" * SIZE)  # what an old file holds must not show through

    def take(way: socket.socket) -> TransferManifest:
        letter = offline_stream.receive(way, lambda name: target / name)
        offline_stream.send_reply(way, None)
        return letter

    sent, taken = carried(source, take)
    assert sent.result()
    files = (FileEntry("a", SIZE), FileEntry("b", 3 * MIB + 1), FileEntry("empty", 0))
    assert taken.result() == TransferManifest(files=files, notes=b"notes")
    for name, path in source.items():
        assert (target / name).read_bytes() == path.read_bytes()
        assert (target / name).stat().st_mode & 0o777 == 0o600
    assert (target / "a").stat().st_blocks * 512 < MIB


def test_two_names_of_one_file_stay_so(tmp_path: Path):
    source, target = tmp_path / "a", tmp_path / "target"
    target.mkdir()
    source.write_bytes(b"once")
    (tmp_path / "b").hardlink_to(source)

    def take(way: socket.socket) -> TransferManifest:
        letter = offline_stream.receive(way, lambda name: target / name)
        offline_stream.send_reply(way, None)
        return letter

    sent, taken = carried({"a": source, "b": tmp_path / "b"}, take)
    assert sent.result()
    taken.result()
    assert (target / "b").read_bytes() == b"once"
    assert (target / "a").samefile(target / "b")


def test_the_source_hears_why_the_target_cannot_take_it(tmp_path: Path):
    problem = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")

    def no_place(name: str) -> Path:
        raise problem

    def take(way: socket.socket) -> None:
        with pytest.raises(BlixardError):
            offline_stream.receive(way, no_place)
        offline_stream.send_reply(way, problem)

    big = tmp_path / "big"
    big.write_bytes(bytes(32 * MIB))
    sent, taken = carried({"big": big}, take)
    taken.result()
    with pytest.raises(BlixardError, match="the disk is full") as caught:
        sent.result()
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


def test_it_ends_when_it_is_told_to(tmp_path: Path):
    big = tmp_path / "big"
    big.write_bytes(bytes(32 * MIB))
    looks: list[int] = []

    def going(done: int, total: int) -> bool:
        assert total == 32 * MIB
        looks.append(done)
        return done < 8 * MIB

    sent, taken = carried(
        {"big": big}, lambda way: offline_stream.receive(way, lambda _: tmp_path / "x"), going
    )
    assert not sent.result()
    assert looks[-1] == 8 * MIB
    assert isinstance(taken.exception(), BlixardError)


@pytest.mark.parametrize("after", [0, 4, 100, 5 * MIB])
def test_a_way_that_is_cut_is_no_success(tmp_path: Path, after: int):
    big = tmp_path / "big"
    big.write_bytes(bytes(32 * MIB))

    def hang_up(way: socket.socket) -> None:
        left = after
        while left:
            left -= len(way.recv(min(left, MIB)))

    sent, _ = carried({"big": big}, hang_up)
    error = sent.exception()
    assert isinstance(error, BlixardError)
    assert error.code is Code.UNAVAILABLE


def test_no_more_is_taken_than_was_said(tmp_path: Path):
    here, there = socket.socketpair()
    with here, there:
        letter = TransferManifest(files=(FileEntry("a", 10),))
        offline_stream._send_message(here, offline_stream.msgspec.msgpack.encode(letter))
        here.sendall(offline_stream._RANGE_HEADER.pack(8, 3))
        with pytest.raises(BlixardError) as caught:
            offline_stream.receive(there, lambda name: tmp_path / name)
        assert caught.value.code is Code.INVALID_ARGUMENT
