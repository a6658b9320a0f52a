"""A restore drill never takes the capacity that is reserved for failovers."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.drill import DrillOrigin
from blixard.model.errors import Reason
from blixard.model.ha import HaMode
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from tests.scheduler.ha.test_coverage import planned
from tests.support.clusters.ha_model import HaCluster


@pytest.mark.parametrize("enforced", [True, False])
@pytest.mark.parametrize("has_shared_disk", [True, False])
def test_a_drill_leaves_the_reserve_for_failovers(enforced: bool, has_shared_disk: bool) -> None:
    cluster = HaCluster()
    # Plan both VMs while n2 has no reserve yet.
    small, large = (planned(cluster, "drill-a", "n2", memory_mib=mib) for mib in (128, 2000))
    if has_shared_disk:
        cluster.add_pool_vm(memory_mib=2500)
        cluster.add_vm("filler", "n3", replicas="", memory_mib=2000, ha=HaMode.NONE)
    else:
        cluster.add_vm(memory_mib=2500)
    cluster.commit(c.SetPlacementRules(replace(cluster.state.placement_rules, enforced=enforced)))

    def drill(creation: c.CreateVm) -> Outcome:
        vm = replace(creation.vm, uuid="drill-a", drill=DrillOrigin("a", "web"))
        image = replace(cluster.state.images[vm.image], holders=("n2",))
        return cluster.propose(c.ImportVm(image=image, vm=vm, platform=creation.platform), "n2")

    refusal = drill(large)
    assert (refusal.reason, "reserve for failovers" in refusal.message) == (Reason.NODE_FULL, True)
    assert drill(small).code is None
