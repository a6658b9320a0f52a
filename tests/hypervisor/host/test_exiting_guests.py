"""A killed QEMU that hangs on its pool keeps shared disks from moving to another host."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.host.exiting_guests import require_none_exiting
from blixard.model.errors import BlixardError
from tests.support.storage.fuse_mount import fuse_mount, needs_fuse
from tests.support.vm.guard import stand_in_guests
from tests.support.waiting import wait_until


@needs_fuse
def test_a_process_counts_until_it_has_exited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with stand_in_guests(tmp_path) as start, fuse_mount(tmp_path / "pool") as mount:
        (mount.backing / "disk").touch()
        guest = start(disk=mount.path / "disk")
        mount.hang()
        guest.process.kill()
        command_line = Path(f"/proc/{guest.process.pid}/cmdline")
        wait_until(lambda: not command_line.read_bytes(), "the process is exiting")
        with monkeypatch.context() as patch:
            patch.setattr("blixard.hypervisor.host.exiting_guests.EXIT_SECONDS", 0.0)
            with pytest.raises(BlixardError, match="has not exited"):
                require_none_exiting()
        mount.resume()
        require_none_exiting()
