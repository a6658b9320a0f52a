"""A volume's own I/O limits never lift the limits of its VM."""

from __future__ import annotations

from itertools import product

from blixard.model.disk_limits import disk_budgets, exceeded_limit
from blixard.model.vm import DiskSpec, VmSpec


def test_own_limit_is_taken_out_of_the_limit_of_the_vm() -> None:
    disks = (DiskSpec("log", limit_iops=300), DiskSpec("data"))
    budgets = disk_budgets(VmSpec(disks=disks, disk_limit_iops=1000, disk_limit_mib_per_second=80))
    assert budgets == ((40, 700), {"log": (40, 300)})
    assert disk_budgets(VmSpec(disks=disks)) == ((0, 0), {"log": (0, 300)})


def test_budgets_never_add_up_to_more_than_the_limit_of_the_vm() -> None:
    for total, first, second, rate in product((1, 2, 3, 10), (0, 1, 9, 11), (0, 1, 5), (0, 4)):
        disks = (
            DiskSpec("a", limit_iops=first, limit_mib_per_second=rate),
            DiskSpec("b", limit_iops=second),
        )
        spec = VmSpec(disks=disks, disk_limit_iops=total)
        shared, by_volume = disk_budgets(spec)
        amounts = [budget.iops for budget in (shared, *by_volume.values())]
        assert min(amounts) > 0, "0 would mean no limit"
        assert sum(amounts) <= total
        assert not (exceeded_limit(spec) and by_volume)
