"""Finds the bonds and software RAID arrays that have lost a member. Every function blocks.

Source: the kernel's Documentation/admin-guide/md.rst.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from blixard.hypervisor.networks.bonds import degraded_bond
from blixard.model.problem import RAID_CHECK
from blixard.model.requests.problem import FailedCheck


def failed_redundancy_checks(sysfs: Path = Path("/sys")) -> tuple[FailedCheck, ...]:
    """Return a finding for each degraded bond and array."""
    bonds = (degraded_bond(device) for device in sorted((sysfs / "class/net").glob("*")))
    return (*filter(None, bonds), *_degraded_arrays(sysfs / "block"))


def _degraded_arrays(devices: Path) -> Iterator[FailedCheck]:
    for array in sorted(devices.glob("md*/md")):
        with suppress(OSError, ValueError):  # a level without redundancy, or just stopped
            if missing := int(_read(array / "degraded")):
                path, size = f"/dev/{array.parent.name}", _read(array / "raid_disks").split()[0]
                remedy = (
                    f"find the failed disk with 'mdadm --detail {path}', remove it with "
                    f"'mdadm {path} --remove failed', and add its replacement with "
                    f"'mdadm {path} --add DEVICE'"
                )
                if _read(array / "sync_action") == "recover":
                    remedy = f"wait for the rebuild, whose progress 'mdadm --detail {path}' shows"
                message = f"the RAID array {path} lacks {missing} of its {size} disks"
                yield FailedCheck(name=RAID_CHECK, message=message, remedy=remedy)


def _read(path: Path) -> str:
    return path.read_text().strip()
