"""The power goes while an image arrives: the real file system loses all that was not synced."""

from __future__ import annotations

import fcntl
import hashlib
import os
import random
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

_GOING_DOWN, _WITHOUT_ITS_LOG = 0x8004587D, struct.pack("=I", 2)  # linux: *_IOC_SHUTDOWN

CONTENT = random.Random(5).randbytes(60 * CHUNK_BYTES + 777)


def manifest() -> Manifest:
    chunker = Chunker()
    chunker.feed(CONTENT)
    return chunker.finish(hashlib.sha256(CONTENT).hexdigest())


def put(arriving: IncomingImage, indexes: range) -> None:
    for index in indexes:
        arriving.put(index, CONTENT[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES])


class Disk:
    """An ext4 on a device of its own, whose power can go."""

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

    def lose_power(self, arriving: IncomingImage | None = None) -> None:
        """Forget what was not synced, and start again. The process that wrote dies too."""
        fd = os.open(self.mounted, os.O_RDONLY)
        fcntl.ioctl(fd, _GOING_DOWN, _WITHOUT_ITS_LOG)
        os.close(fd)
        if arriving is not None:
            with pytest.raises(Exception, match=r"cannot keep what arrived"):
                arriving.close()
        subprocess.run(["umount", self.mounted], check=True)
        self._mount()


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    disk = Disk(tmp_path)
    Layout(disk.mounted / "store").create_directories()
    os.sync()
    yield disk
    subprocess.run(["umount", "--lazy", disk.mounted], check=True)


def nothing(arriving: IncomingImage) -> None:
    """The kernel wrote none of it yet."""


def some_of_it(arriving: IncomingImage) -> None:
    """The kernel wrote what it had by then, and its length."""
    os.fsync(arriving.fileno())
    put(arriving, range(20, 40))


@pytest.mark.parametrize("written", [nothing, some_of_it])
def test_a_transfer_goes_on_after_a_power_loss(
    disk: Disk, written: Callable[[IncomingImage], None]
) -> None:
    root = disk.mounted / "store"
    arriving = open_incoming(root, manifest())
    put(arriving, range(20))
    written(arriving)
    disk.lose_power(arriving)
    again = open_incoming(root, manifest())
    missing = set(again.missing())
    assert missing >= set(range(40, 61))
    assert written is nothing or not missing & set(range(20)), "what was synced is believed lost"
    for index in set(range(61)) - missing:
        assert manifest().matches(index, os.pread(again.fileno(), CHUNK_BYTES, index * CHUNK_BYTES))
    put(again, range(61))
    assert again.finish().sha256 == manifest().sha256
    again.close()


def test_an_image_that_was_said_to_be_here_is(disk: Disk) -> None:
    root = disk.mounted / "store"
    arriving = open_incoming(root, manifest())
    put(arriving, range(61))
    image = arriving.finish()
    arriving.close()
    disk.lose_power()
    assert Layout(root).image(image.sha256).read_bytes() == CONTENT
    stored = open_stored(root, image.sha256)
    assert stored.manifest == manifest()
    stored.close()


def test_what_was_left_in_order_needs_no_second_look(disk: Disk) -> None:
    root = disk.mounted / "store"
    arriving = open_incoming(root, manifest())
    put(arriving, range(30))
    arriving.close()
    disk.lose_power()
    assert (root / "arriving" / f"{manifest().sha256}.map").exists()
    again = open_incoming(root, manifest())
    assert set(again.missing()) == set(range(30, 61))
    put(again, range(30, 61))
    again.finish()
    again.close()
