"""On every Python version, a path that cannot be examined does not count as absent."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.fileio import strict_paths


@pytest.mark.parametrize("method", ["exists", "is_dir", "is_file", "is_symlink"])
def test_only_an_absent_path_gives_no_error(tmp_path: Path, method: str) -> None:
    strict_paths.install()
    (tmp_path / "link").symlink_to(tmp_path)
    assert getattr(tmp_path / "link", method)() is (method != "is_file")
    assert getattr(tmp_path / "absent", method)() is False
    with pytest.raises(OSError, match="too long"):
        getattr(tmp_path / ("x" * 300), method)()
