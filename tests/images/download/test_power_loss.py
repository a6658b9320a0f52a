"""Power loss during a transfer: a real file system loses everything that was not synced."""

from __future__ import annotations

import fcntl
import hashlib
import os
import random
import shutil
import struct
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.images.blobs.layout import Layout
from blixard.images.blobs.serving import open_stored
from blixard.images.download.incoming import IncomingImage, open_incoming
from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import CHUNK_BYTES, Manifest

_IOC_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, struct.pack("=I", 2)  # linux: *_IOC_SHUTDOWN

CONTENT = random.Random(5).randbytes(60 * CHUNK_BYTES + 777)


def manifest() -> Manifest:
    chunker = Chunker()
    chunker.feed(CONTENT)
    return chunker.finish(hashlib.sha256(CONTENT).hexdigest())


def put(incoming: IncomingImage, indexes: range) -> None:
    for index in indexes:
        incoming.put(index, CONTENT[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES])


class Disk:
    """An ext4 file system on its own loop device, which can simulate a power loss."""

    def __init__(self, directory: Path) -> None:
        self.device, self.mounted = directory / "device", directory / "mounted"
        self.mounted.mkdir()
        with self.device.open("wb") as file:
            file.truncate(64 << 20)
        subprocess.run(["mkfs.ext4", "-q", self.device], check=True)
        self._mount()

    def _mount(self) -> None:
        done = subprocess.run(
            ["mount", "-o", "loop", self.device, self.mounted],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        if done.returncode:
            pytest.skip(f"cannot mount a file system here: {done.stderr.strip()}")

    def lose_power(self, incoming: IncomingImage | None = None) -> None:
        """Discard unsynced data and remount. The writer, if given, is closed as if it had died."""
        fd = os.open(self.mounted, os.O_RDONLY)
        fcntl.ioctl(fd, _IOC_SHUTDOWN, _NO_LOG_FLUSH)
        os.close(fd)
        if incoming is not None:
            with pytest.raises(Exception, match=r"cannot save a partially received image"):
                incoming.close()
        subprocess.run(["umount", self.mounted], check=True)
        # A mount namespace that another test has just created keeps the failed file system alive,
        # and mount would reuse that file system for the same file.
        shutil.copyfile(self.device, self.device.with_name("copy")).replace(self.device)
        self._mount()


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    disk = Disk(tmp_path)
    Layout(disk.mounted / "store").create_directories()
    os.sync()
    yield disk
    subprocess.run(["umount", "--lazy", disk.mounted], check=True)


def sync_nothing(incoming: IncomingImage) -> None:
    """The kernel has not written any of the data yet."""


def sync_first_chunks(incoming: IncomingImage) -> None:
    """The kernel has written the chunks so far and the file length, but not the later chunks."""
    os.fsync(incoming.fileno())
    put(incoming, range(20, 40))


@pytest.mark.parametrize("written", [sync_nothing, sync_first_chunks])
def test_transfer_resumes_after_a_power_loss(
    disk: Disk, written: Callable[[IncomingImage], None]
) -> None:
    root = disk.mounted / "store"
    incoming = open_incoming(root, manifest())
    put(incoming, range(20))
    written(incoming)
    disk.lose_power(incoming)
    again = open_incoming(root, manifest())
    missing = set(again.missing())
    assert missing >= set(range(40, 61))
    assert written is sync_nothing or not missing & set(range(20)), (
        "synced chunks are reported as missing"
    )
    for index in set(range(61)) - missing:
        assert manifest().matches(index, os.pread(again.fileno(), CHUNK_BYTES, index * CHUNK_BYTES))
    put(again, range(61))
    assert again.finish().sha256 == manifest().sha256
    again.close()


def test_finished_image_survives_a_power_loss(disk: Disk) -> None:
    root = disk.mounted / "store"
    incoming = open_incoming(root, manifest())
    put(incoming, range(61))
    image = incoming.finish()
    incoming.close()
    disk.lose_power()
    assert Layout(root).image(image.sha256).read_bytes() == CONTENT
    stored = open_stored(root, image.sha256)
    assert stored.manifest == manifest()
    stored.close()


def test_cleanly_closed_transfer_keeps_its_chunk_map(disk: Disk) -> None:
    root = disk.mounted / "store"
    incoming = open_incoming(root, manifest())
    put(incoming, range(30))
    incoming.close()
    disk.lose_power()
    assert (root / "arriving" / f"{manifest().sha256}.map").exists()
    again = open_incoming(root, manifest())
    assert set(again.missing()) == set(range(30, 61))
    put(again, range(30, 61))
    again.finish()
    again.close()
