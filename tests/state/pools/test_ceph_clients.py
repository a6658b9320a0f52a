"""When the record of a guest's Ceph clients allows a VM to be armed."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.pool import PoolReport
from blixard.model.replicated.ceph_clients import CephClients
from blixard.model.replicated.ha import LeaseRecord
from blixard.state.cluster import ClusterState
from blixard.state.ha import arming, leases
from blixard.state.ha.requirements import arming_blocker
from blixard.state.pools import ceph_clients
from blixard.state.tables import vms as vm_table
from tests.support.storage.pools import as_rbd_pool
from tests.system.sim.ha.log import HOME, Log
from tests.system.sim.ha.world import Storage
from tests.system.sim.moves.cluster import VM

RECORDED = CephClients(epoch=0, addresses=("192.0.2.1:0/1",), disks={VM: 0})
NOT_RECORDED = "has not recorded the guest's Ceph clients"


@pytest.fixture
def state() -> ClusterState:
    """Three voters, and a VM on an RBD pool whose clients are recorded."""
    states = Log(may_power_off=False, storage=Storage.SHARED).states
    first = states[states.first]
    first = replace(first, pools=first.pools.insert("nas", as_rbd_pool(first.pools["nas"])))
    first = leases.put(first, LeaseRecord(node=HOME, guard=True, watchdog_ms=15_000))
    return vm_table.put(first, replace(first.vms[VM], ceph_clients=RECORDED))


def test_only_a_complete_and_current_record_allows_arming(state: ClusterState) -> None:
    vm = state.vms[VM]
    assert not arming_blocker(state, vm, 0)
    for changed in (
        replace(vm, ceph_clients=UNSET),
        replace(vm, ceph_clients=replace(RECORDED, disks=None)),
        replace(vm, ceph_clients=replace(RECORDED, disks={})),
        replace(vm, epoch=1),
        replace(vm, root_location=replace(vm.location, turn=2)),
    ):
        assert NOT_RECORDED in arming_blocker(state, changed, 0)


def test_a_vm_is_not_armed_if_no_other_node_may_blocklist(state: ClusterState) -> None:
    pool = state.pools["nas"]
    reports = dict.fromkeys(pool.reports, PoolReport(token="fsid/1", may_blocklist=False))
    state = replace(state, pools=state.pools.insert("nas", replace(pool, reports=reports)))
    assert "may not add to the blocklist" in arming_blocker(state, state.vms[VM], 0)


def test_a_migration_drops_only_the_clients_of_its_source(state: ClusterState) -> None:
    assert ceph_clients.after_migration(state, VM, source_epoch=0).vms[VM].ceph_clients is UNSET
    assert ceph_clients.after_migration(state, VM, source_epoch=1).vms[VM].ceph_clients == RECORDED


def test_a_disaster_recovery_invalidates_the_record(state: ClusterState) -> None:
    recovered = arming.after_disaster_recovery(state)
    assert NOT_RECORDED in ceph_clients.failover_blocker(recovered, recovered.vms[VM])
