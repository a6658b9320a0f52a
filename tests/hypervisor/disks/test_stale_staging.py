"""The age at which the staged files of a restore may be cleaned up."""

from __future__ import annotations

import os
import time
from pathlib import Path

from blixard.hypervisor.disks.staging import STALE_SECONDS, Staging, find_stale


def test_a_directory_from_a_clock_that_was_far_ahead_is_stale(tmp_path: Path) -> None:
    staged = Staging(tmp_path / "vms", "ahead")
    staged.create()
    staged.finish()
    (marker,) = staged.files.directory.iterdir()
    for seconds, count in ((STALE_SECONDS / 2, 0), (STALE_SECONDS * 2, 1)):
        os.utime(marker, (time.time() + seconds,) * 2)
        assert len(find_stale(tmp_path / "vms")) == count
