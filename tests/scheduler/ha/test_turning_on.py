"""What turning high availability on implies and requires."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Reason
from blixard.model.ha import HaMode, OnCrash
from blixard.model.replicated import commands as c
from blixard.model.standby import Protect
from blixard.model.vm import DesiredState, VmSpec, VmState
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.state.feature_levels import with_level
from blixard.state.replay_levels import RELEASE_0_20_LEVEL
from blixard.state.vm import crashes
from tests.support.clusters.ha_model import GUEST_MEMORY_MIB, HaCluster
from tests.support.storage.pools import NFS3, with_safe_fencing

HA = {"ha": HaMode.RESTART, "protect": Protect(copies=1, every_seconds=60)}


def planned(cluster: HaCluster, name: str, *, allow: bool = False, **fields: Any) -> VmSpec:
    """Return the spec that a request with `fields` gives a new or existing VM on n1."""
    fields |= {} if cluster.state.vm(name) else {"image": "tiny:1"}
    desired = DesiredVm(
        spec=VmSpec(name=name, **fields),
        given=frozenset(fields),
        state=DesiredState.STARTED,
        on_node="n1",
        allow_unprotected=allow,
    )
    after = plan_vm(cluster.state, desired).after
    assert after is not None
    return after.spec


def add_plain_vm(cluster: HaCluster, name: str, node: str, memory_mib: int) -> None:
    spec = VmSpec(name=name, image="tiny:1", memory_mib=memory_mib)
    given = frozenset({"image", "memory_mib"})
    desired = DesiredVm(spec=spec, given=given, state=DesiredState.STARTED, on_node=node)
    body = plan_vm(cluster.state, desired).body
    assert isinstance(body, c.CreateVm)
    cluster.commit(replace(body, vm=replace(body.vm, uuid=name)))


@pytest.mark.parametrize("name", ["new", "plain"])
def test_a_crashed_guest_restarts_unless_the_request_says_stop(name: str) -> None:
    cluster = HaCluster()
    add_plain_vm(cluster, "plain", "n1", 128)
    assert planned(cluster, name).on_crash is OnCrash.STOP
    assert planned(cluster, name, **HA).on_crash is OnCrash.RESTART
    assert planned(cluster, name, **HA, on_crash=OnCrash.STOP).on_crash is OnCrash.STOP


def test_a_later_request_keeps_an_explicit_stop() -> None:
    cluster = HaCluster()
    cluster.add_vm(on_crash=OnCrash.STOP)
    assert planned(cluster, "web", **HA).on_crash is OnCrash.STOP


def test_the_upgrade_restarts_only_later_crashes() -> None:
    cluster = HaCluster()
    cluster.add_vm("up")
    cluster.add_vm("down", on_crash=OnCrash.RESTART)
    add_plain_vm(cluster, "plain", "n1", 128)
    cluster.report("down", VmState.FAILED)
    down = cluster.vm("down")
    cluster.commit(c.ChangeVm("down", down.revision, replace(down.spec, on_crash=OnCrash.STOP)))

    before = replace(cluster.state, level=RELEASE_0_20_LEVEL - 1)
    cluster.state = with_level(before, RELEASE_0_20_LEVEL)
    assert cluster.vm("plain") == before.vms["plain"]
    assert cluster.vm("up").config_revision == before.vms["up"].config_revision
    for name in ("up", "down"):
        cluster.report(name, VmState.FAILED)
    assert crashes.pending_crash(cluster.vm("up"))
    assert not crashes.pending_crash(cluster.vm("down"))


@pytest.mark.parametrize("on_pool", [False, True])
def test_a_vm_needs_room_next_to_the_other_vms_of_its_host(on_pool: bool) -> None:
    cluster = HaCluster()
    add_plain_vm(cluster, "full", "n3", GUEST_MEMORY_MIB - 200)
    add_plain_vm(cluster, "other", "n2", GUEST_MEMORY_MIB - 2000)
    (cluster.add_pool_vm if on_pool else cluster.add_vm)(memory_mib=1024)
    ha = {"ha": HaMode.RESTART, "pool": "nas"} if on_pool else HA
    assert planned(cluster, "new", memory_mib=500, **ha).ha is HaMode.RESTART
    add_plain_vm(cluster, "plain", "n1", 900)
    for name, fields in (("new", {"memory_mib": 900, **ha}), ("plain", HA)):
        with pytest.raises(BlixardError) as caught:
            planned(cluster, name, **fields)
        assert caught.value.reason == Reason.HA_CANNOT_FAIL_OVER
        assert planned(cluster, name, allow=True, **fields).ha is HaMode.RESTART


def test_a_vm_needs_a_safe_pool() -> None:
    cluster = HaCluster()
    cluster.add_pool_vm()
    pools = cluster.state.pools
    unsafe = pools.insert("nas", with_safe_fencing(pools["nas"], NFS3))
    cluster.state = replace(cluster.state, pools=unsafe)
    with pytest.raises(BlixardError, match=r"pool nas is unsafe .* allow_unprotected"):
        planned(cluster, "new", ha=HaMode.RESTART, pool="nas")
    assert planned(cluster, "new", allow=True, ha=HaMode.RESTART, pool="nas").ha is HaMode.RESTART
