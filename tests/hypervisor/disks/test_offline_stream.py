"""The file stream of an offline migration, over a socket that can fail at any point."""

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


def transfer(
    files: dict[str, Path],
    receiver: Callable[[socket.socket], object],
    on_progress: offline_stream.BlockingProgressCallback = always,
) -> tuple[Future[bool], Future[object]]:
    """Run a sender and a receiver to completion, and return both results."""
    sender_socket, receiver_socket = socket.socketpair()

    def send() -> bool:
        with sender_socket:
            return offline_stream.send(sender_socket, files, b"notes", on_progress=on_progress)

    def receive() -> object:
        with receiver_socket:
            return receiver(receiver_socket)

    with ThreadPoolExecutor(2) as threads:
        return threads.submit(send), threads.submit(receive)


def test_files_arrive_complete_and_sparse(tmp_path: Path):
    source = {"a": sparse(tmp_path / "a"), "b": tmp_path / "b", "empty": tmp_path / "empty"}
    source["b"].write_bytes(os.urandom(3 * MIB + 1))
    source["empty"].touch()
    target = tmp_path / "target"
    target.mkdir()
    (target / "a").write_bytes(b"x" * SIZE)  # the old content must not remain in the holes

    def receiver(connection: socket.socket) -> TransferManifest:
        manifest = offline_stream.receive(connection, lambda name: target / name)
        offline_stream.send_reply(connection, None)
        return manifest

    sent, received = transfer(source, receiver)
    assert sent.result()
    files = (FileEntry("a", SIZE), FileEntry("b", 3 * MIB + 1), FileEntry("empty", 0))
    assert received.result() == TransferManifest(files=files, notes=b"notes")
    for name, path in source.items():
        assert (target / name).read_bytes() == path.read_bytes()
        assert (target / name).stat().st_mode & 0o777 == 0o600
    assert (target / "a").stat().st_blocks * 512 < MIB


def test_hard_links_are_preserved(tmp_path: Path):
    source, target = tmp_path / "a", tmp_path / "target"
    target.mkdir()
    source.write_bytes(b"once")
    (tmp_path / "b").hardlink_to(source)

    def receiver(connection: socket.socket) -> TransferManifest:
        manifest = offline_stream.receive(connection, lambda name: target / name)
        offline_stream.send_reply(connection, None)
        return manifest

    sent, received = transfer({"a": source, "b": tmp_path / "b"}, receiver)
    assert sent.result()
    received.result()
    assert (target / "b").read_bytes() == b"once"
    assert (target / "a").samefile(target / "b")


def test_source_receives_the_targets_error(tmp_path: Path):
    problem = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")

    def refuse_path(name: str) -> Path:
        raise problem

    def receiver(connection: socket.socket) -> None:
        with pytest.raises(BlixardError):
            offline_stream.receive(connection, refuse_path)
        offline_stream.send_reply(connection, problem)

    big = tmp_path / "big"
    big.write_bytes(bytes(32 * MIB))
    sent, received = transfer({"big": big}, receiver)
    received.result()
    with pytest.raises(BlixardError, match="the disk is full") as caught:
        sent.result()
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


def test_progress_callback_can_cancel_the_transfer(tmp_path: Path):
    big = tmp_path / "big"
    big.write_bytes(bytes(32 * MIB))
    reports: list[int] = []

    def on_progress(done: int, total: int) -> bool:
        assert total == 32 * MIB
        reports.append(done)
        return done < 8 * MIB

    sent, received = transfer(
        {"big": big},
        lambda connection: offline_stream.receive(connection, lambda _: tmp_path / "x"),
        on_progress,
    )
    assert not sent.result()
    assert reports[-1] == 8 * MIB
    assert isinstance(received.exception(), BlixardError)


@pytest.mark.parametrize("after", [0, 4, 100, 5 * MIB])
def test_broken_connection_fails_the_transfer(tmp_path: Path, after: int):
    big = tmp_path / "big"
    big.write_bytes(bytes(32 * MIB))

    def hang_up(connection: socket.socket) -> None:
        left = after
        while left:
            left -= len(connection.recv(min(left, MIB)))

    sent, _ = transfer({"big": big}, hang_up)
    error = sent.exception()
    assert isinstance(error, BlixardError)
    assert error.code is Code.UNAVAILABLE


def test_data_beyond_the_declared_size_is_refused(tmp_path: Path):
    sender_socket, receiver_socket = socket.socketpair()
    with sender_socket, receiver_socket:
        manifest = TransferManifest(files=(FileEntry("a", 10),))
        offline_stream._send_message(sender_socket, offline_stream.msgspec.msgpack.encode(manifest))
        sender_socket.sendall(offline_stream._RANGE_HEADER.pack(8, 3))
        with pytest.raises(BlixardError) as caught:
            offline_stream.receive(receiver_socket, lambda name: tmp_path / name)
        assert caught.value.code is Code.INVALID_ARGUMENT
