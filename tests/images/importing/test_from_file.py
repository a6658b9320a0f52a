from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from blixard.images.importing.from_file import SLICE_BYTES, FileCopy, precheck
from blixard.images.importing.writer import ImageWriter
from blixard.model.errors import BlixardError

FILE_WITHOUT_SEEK_DATA = "/proc/self/mountinfo"  # supports neither SEEK_DATA nor SEEK_HOLE


def test_file_without_hole_support_is_copied_as_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Local file systems support SEEK_DATA, so the test imitates the EINVAL of a /proc file."""
    with open(FILE_WITHOUT_SEEK_DATA, "rb") as file:
        with pytest.raises(OSError, match="Invalid argument") as caught:
            os.lseek(file.fileno(), 0, os.SEEK_DATA)
        assert caught.value.errno == errno.EINVAL

    def no_holes(fd: int, offset: int, whence: int) -> int:
        raise OSError(errno.EINVAL, "Invalid argument")

    content = bytes(SLICE_BYTES) + b"tail"
    (tmp_path / "source").write_bytes(content)
    monkeypatch.setattr(os, "lseek", no_holes)
    with open(tmp_path / "source", "rb") as source, open(tmp_path / "target", "w+b") as target:
        importer = ImageWriter(target.fileno())
        copy = FileCopy(source.fileno(), importer)
        steps = 0
        while not copy.is_done:
            copy.step()
            steps += 1
        importer.finish()
        importer.close()
    assert steps == 2
    assert (tmp_path / "target").read_bytes() == content


def test_precheck_refuses_invalid_images_before_the_copy(tmp_path: Path) -> None:
    path = tmp_path / "image"
    path.write_bytes(b"QFI\xfb" + bytes(100_000))
    with open(path, "rb") as file:
        with pytest.raises(BlixardError, match="declared format is raw, but"):
            precheck(file.fileno(), "raw")
        with pytest.raises(BlixardError, match="qcow2 version 0"):
            precheck(file.fileno(), "")


def test_precheck_returns_the_allocated_size_of_the_source(tmp_path: Path) -> None:
    with open(tmp_path / "image", "w+b") as file:
        file.write(b"boot")
        file.truncate(2**30)
        assert 4 <= precheck(file.fileno(), "raw") <= 64 * 1024
        file.truncate(4)
        assert precheck(file.fileno(), "raw") == 4
