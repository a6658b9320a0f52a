"""A node does not offer the memory of Ceph, ZFS and reserved huge pages to guests."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blixard.hypervisor.host.claimed_memory import ClaimedMemory
from tests.support.storage.ceph import Ceph

ARC = {"proc/spl/kstat/zfs/arcstats": f"name type data\nc_min 4 {8 << 30}\nsize 4 {9 << 30}\n"}


def host(root: Path, files: dict[str, str]) -> ClaimedMemory:
    for name, text in {"proc/meminfo": "MemTotal: 9 kB\nHugetlb: 0 kB\n", **files}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return ClaimedMemory(root)


@pytest.mark.parametrize(
    ("files", "mib"),
    [
        ({}, 0),
        ({"proc/meminfo": "Hugetlb: 2097152 kB\n"}, 2048),
        (ARC, 0),  # the module is loaded, but there is no pool
        ({**ARC, "proc/spl/kstat/zfs/tank/state": "ONLINE\n"}, 8192),
        # After a boot, guests can return before the OSDs have started.
        ({"var/lib/ceph/osd/ceph-0/whoami": "0\n", "var/lib/ceph/f00/osd.7/whoami": "7\n"}, 8192),
        ({"run/ceph/ceph-osd.3.asok": ""}, 0),  # left behind by a removed OSD
    ],
)
def test_claims_are_summed(tmp_path: Path, files: dict[str, str], mib: int) -> None:
    assert host(tmp_path, files).read_mib() == mib


@pytest.mark.long
def test_a_real_osd_reports_its_target_and_keeps_it_while_it_hangs(
    ceph: Ceph, tmp_path: Path
) -> None:
    claimed = host(tmp_path, {"var/lib/ceph/osd/ceph-0/whoami": "0\n"})
    (tmp_path / "run/ceph").mkdir(parents=True)
    socket = json.loads(ceph("tell", "osd.0", "config", "get", "admin_socket"))["admin_socket"]
    (tmp_path / "run/ceph/ceph-osd.0.asok").symlink_to(socket)
    ceph("tell", "osd.0", "config", "set", "osd_memory_target", str(1 << 30))
    assert claimed.read_mib() == 1024
    with ceph.hung_osd():
        assert claimed.read_mib() == 1024
