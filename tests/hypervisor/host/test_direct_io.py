"""The choice between O_DIRECT and the page cache."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.host import direct_io
from blixard.hypervisor.host.layout import Layout, pool_root
from blixard.model.pool import PoolMount


@pytest.mark.parametrize(
    ("pool", "shared", "data", "images", "expected"),
    [
        ("xfs", False, "ext4", "ext4", False),
        ("zfs", False, "ext4", "ext4", True),
        ("btrfs", False, "ext4", "ext4", True),
        ("xfs", False, "zfs", "ext4", True),
        ("xfs", False, "ext4", "btrfs", True),
        ("nfs4", True, "zfs", "zfs", False),
        ("zfs", True, "ext4", "ext4", True),
    ],
)
def test_cache_mode_of_a_future_disk(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    pool: str,
    shared: bool,
    data: str,
    images: str,
    expected: bool,
) -> None:
    for file_system in {pool, data, images}:
        (tmp_path / file_system).mkdir()
    monkeypatch.setattr(direct_io, "read_mount", lambda path: PoolMount(file_system=path.name))
    monkeypatch.setattr(direct_io, "supports_direct_io", lambda path: True)
    disk = Layout(pool_root(str(tmp_path / pool), "0" * 16, "n1", shared=shared)).volume("data")
    directory, base = f"{tmp_path}/{data}/vms/web", f"{tmp_path}/{images}/image"
    assert direct_io.needs_page_cache(str(disk), directory=directory, base=base) == expected
