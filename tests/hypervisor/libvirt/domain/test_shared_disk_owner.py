"""The target of a live migration waits for a shared volume that the source is still attaching."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.host.layout import pool_root
from blixard.hypervisor.libvirt.domain import shared_disks
from blixard.model.errors import BlixardError, Code


@pytest.mark.parametrize(
    ("owner", "code"),
    [(None, Code.UNAVAILABLE), (0, Code.UNAVAILABLE), (107, Code.FAILED_PRECONDITION)],
)
def test_only_another_qemu_user_is_a_permanent_error(
    owner: int | None, code: Code, tmp_path: Path
) -> None:
    volume = pool_root(str(tmp_path), "a" * 16, "n1", shared=True) / "volume.qcow2"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(shared_disks, "process_owner", lambda _: (64055, 64055))
        if owner is not None:  # Only root could create a file with that owner.
            volume.parent.mkdir()
            volume.touch()
            patch.setattr(Path, "stat", lambda *_, **__: SimpleNamespace(st_uid=owner))
        with pytest.raises(BlixardError, match=volume.name) as caught:
            shared_disks.check_owner(None, paths=[str(volume)])
    assert caught.value.code is code
