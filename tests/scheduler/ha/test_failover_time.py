"""The expected time of a failover, as ``ha plan`` shows it."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.standby import ReportStandbys
from blixard.services.views.ha import host_loss
from tests.support.clusters.ha_model import HaCluster


@pytest.mark.parametrize(
    ("reason", "seconds"),
    [("", 54), ("scrubs are turned off", 54 + 2560)],
)
def test_size_matters_little_unless_the_replica_is_read_first(reason: str, seconds: int) -> None:
    cluster = HaCluster()
    cluster.add_vm()
    (replica,) = cluster.vm().kept_standbys
    large = replace(replica, size_bytes=500 << 30, full_read_reason=reason or UNSET)
    cluster.commit(ReportStandbys(uuid="web", epoch=0, standbys=(large,)), "n1")
    (vm,) = host_loss(cluster.state, "n1", cluster.now_ms).vms
    assert vm.failover_seconds == seconds
    assert vm.delay_reason == (reason and f"node n2 reads 500.0 GiB first, because {reason}")
