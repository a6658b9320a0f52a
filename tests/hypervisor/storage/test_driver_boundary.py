"""Code outside the storage drivers asks for capabilities, and unknown disk names are refused."""

from __future__ import annotations

import re
from collections import Counter

import pytest

from blixard.hypervisor.host.check import check_disk_path
from blixard.hypervisor.storage.drivers import StorageDrivers
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import ROOT

RBD_CHECK = re.compile(
    r"""\b(is_rbd|RbdName|RbdLayout|PoolDriver\.RBD)\b|\brbd_names\.\w|\.rbd\b|["']rbd[:"']"""
)
DRIVERS = ("hypervisor/storage/", "hypervisor/ceph/", "hypervisor/host/rbd_names.py")
POOL_SETTINGS = {
    "cli/cluster/pool.py": 3,
    "model/pool.py": 2,
    "model/pool_drivers.py": 2,
    "services/playbook/tasks.py": 1,
    "services/pools/service.py": 5,
    "services/validation/ceph.py": 1,
    "services/validation/pools.py": 1,
    "state/pools/records.py": 1,
}
"""Checks above the hypervisor that validate, store or show a pool's own settings."""
IMAGE_NAMES = {"reconcile/unused/finder.py": 2, "state/replication/old_disk_contents.py": 1}
"""The only other checks above the hypervisor. They read a disk's role from an RBD image's name."""
HYPERVISOR = {
    "hypervisor/disks": 4,
    "hypervisor/fake": 17,
    "hypervisor/host": 15,
    "hypervisor/libvirt": 58,
}
"""Mostly what concerns a running guest, for which the driver interface has no calls."""


def test_checks_for_rbd_outside_the_drivers_do_not_grow() -> None:
    package, found = ROOT / "blixard", Counter[str]()
    for file in package.rglob("*.py"):
        name, text = str(file.relative_to(package)), file.read_text()
        if name.startswith(DRIVERS) or "rbd" not in text.lower():
            continue
        area = "/".join(name.split("/")[:2]) if name.startswith("hypervisor/") else name
        code = (line for line in text.splitlines() if not line.startswith("from "))
        found[area] += sum(bool(RBD_CHECK.search(line)) for line in code)
    assert dict(+found) == POOL_SETTINGS | IMAGE_NAMES | HYPERVISOR, (
        "Use a capability or a call of the driver instead of a new check. "
        "If you have removed a check, lower its count."
    )


@pytest.mark.parametrize(
    "path", ["/dev/vg/lv", "rbd:vms/other", "iscsi://host/target/0", "root.qcow2", ""]
)
def test_an_unknown_disk_name_is_refused(path: str) -> None:
    with pytest.raises(BlixardError, match="or an RBD image of Blixard"):
        StorageDrivers().driver(path)
    with pytest.raises(BlixardError, match="or an RBD image of Blixard"):
        check_disk_path("path", path)
