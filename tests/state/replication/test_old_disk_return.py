"""The rule and the plan of a return to an old disk."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Reason
from blixard.model.pool import DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import MISSING, DiskDamageRecord
from blixard.model.replicated.records import Restoring
from blixard.model.vm import Power
from blixard.scheduler.replication.old_disk_return import ReturnPlan, plan_return, return_advice
from blixard.services.authz.actions import command_actions
from blixard.state.cluster import ClusterState
from blixard.state.nodes import removal
from blixard.state.old_disk_return import return_blocker, return_from_removed_node
from blixard.state.replay_levels import ACTIVITIES_LEVEL, OLD_DISK_RETURN_LEVEL, OWNERSHIP_LEVEL
from blixard.state.replication.old_disks import newest_old_disk
from blixard.state.tables import vms as vm_table
from tests.state.migration.test_operations import VM, told
from tests.state.replication.test_failover import OLDER, SILENT, planned, state

__all__ = ["state"]


@pytest.fixture
def stranded(state: ClusterState) -> ClusterState:
    """The VM has failed over to n3, which has died. n1 is back, and has the only other copy."""
    state = told(state, SILENT)
    state = told(state, planned(state).body, replace(SILENT, silent=False))
    state = told(state, c.FinishRecovery(uuid=VM, epoch=1, copy_at_ms=2000), proposer="n3")
    key = key_of(state)
    paths = f"/data/vms/old-{key}/root.qcow2", f"/data/volumes/old-{key}/data.qcow2"
    state = told(state, c.ReportOldDisk(id=key, paths=paths), replace(SILENT, node="n3"))
    return with_vm(state, standbys=UNSET)


def key_of(state: ClusterState) -> str:
    return newest_old_disk(state, VM, "n1").id


def with_vm(state: ClusterState, **values: Any) -> ClusterState:
    return vm_table.put(state, replace(state.vms[VM], **values))


def with_old_disk(state: ClusterState, **values: Any) -> ClusterState:
    old = replace(state.old_disks[key_of(state)], **values)
    return replace(state, old_disks=state.old_disks.insert(old.id, old))


def plan(state: ClusterState, *, force: bool = False) -> ReturnPlan:
    return plan_return(state, state.vms[VM], key_of(state), host_is_off=True, force=force)


def finished(state: ClusterState) -> ClusterState:
    return told(state, plan(state).body, c.FinishRecovery(uuid=VM, epoch=2, copy_at_ms=0))


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"root_location": DiskLocation(pool="nas", is_shared=True)}, "local storage first"),
        ({"image_sha256": "cd" * 32}, "another base image"),
        ({"disk_bytes": 0}, "grow the VM's root disk"),
        ({"deleting": True}, "being deleted"),
    ],
)
def test_unsuitable_vm_is_refused(stranded: ClusterState, values: Any, message: str) -> None:
    with pytest.raises(BlixardError, match=message):
        plan(with_vm(stranded, **values), force=True)


def test_risk_to_data_needs_force_and_is_never_advised(stranded: ClusterState) -> None:
    root, _ = stranded.old_disks[key_of(stranded)].paths
    with_tpm = with_vm(stranded, spec=replace(stranded.vms[VM].spec, tpm=True))
    for risk, risky in {
        "newer replica": with_vm(stranded, standbys=(replace(OLDER, taken_at_ms=3000),)),
        "lost volume data": with_old_disk(stranded, paths=(root,)),
        "state of the TPM": with_old_disk(with_tpm, origin=UNSET),
    }.items():
        with pytest.raises(BlixardError, match=risk) as caught:
            plan(risky)
        assert caught.value.reason == Reason.FORCE_REQUIRED
        assert risk in str(plan(risky, force=True).summary.notes)
        assert not return_advice(risky, risky.vms[VM])


def test_advice_spares_intact_disks_and_brings_the_lost_disk_back(stranded: ClusterState) -> None:
    def advice(state: ClusterState, *lost: str, as_last_resort: bool = False) -> str:
        damage = tuple(DiskDamageRecord(volume=name, problem=MISSING) for name in lost)
        state = with_vm(told(state, replace(SILENT, node="n3", silent=False)), disk_damage=damage)
        return return_advice(state, state.vms[VM], as_last_resort=as_last_resort)

    assert "--old-disk" in advice(stranded, "", "data")
    assert not advice(stranded, "data")
    assert "rolls back the intact root disk" in advice(stranded, "data", as_last_resort=True)
    root, _ = stranded.old_disks[key_of(stranded)].paths
    only_root = with_old_disk(stranded, paths=(root,), volumes={})
    assert not advice(only_root, "data", as_last_resort=True)


def test_old_disk_of_an_earlier_version_is_usable(stranded: ClusterState) -> None:
    after = finished(with_old_disk(stranded, origin=UNSET))
    assert (after.vms[VM].node, after.volumes["data"].node) == ("n1", "n1")
    assert [old.node for old in after.old_disks.values()] == ["n3"]


def test_file_of_a_detached_volume_stays_in_the_old_disk(stranded: ClusterState) -> None:
    after = finished(with_vm(stranded, spec=replace(stranded.vms[VM].spec, disks=())))
    assert after.old_disks[key_of(after)].paths == stranded.old_disks[key_of(after)].paths[1:]
    assert after.volumes["data"].node == "n3"


def test_return_ends_a_restore_that_the_dead_node_did_not_finish(stranded: ClusterState) -> None:
    after = finished(with_vm(stranded, restoring=Restoring(id="a", store="s", backup="b")))
    assert after.vms[VM].restoring is UNSET


def test_return_is_authorized_like_a_failover(stranded: ClusterState) -> None:
    actions = command_actions(stranded, plan(stranded).body, "VmService/RecoverVm")
    assert {(action.method, action.resource.node) for action in actions} == {
        ("VmService/RecoverVm", "n3"),
        *((f"VmService/{verb}Vm", "n1") for verb in ("Recover", "Create", "Start")),
    }


@pytest.mark.parametrize("is_reported", [True, False])
def test_removal_of_either_node_accounts_for_the_old_disk(
    stranded: ClusterState, is_reported: bool
) -> None:
    stranded = stranded if is_reported else with_old_disk(stranded, paths=())
    assert "last copy of VM web1" in removal.removal_blocker(stranded, "n1")
    vm = removal.without_node(stranded, "n3").vms[VM]
    assert (vm.node, vm.returning_to, vm.power) == ("n1", key_of(stranded), Power.STOPPED)


def test_mixed_cluster_keeps_the_earlier_rules(stranded: ClusterState) -> None:
    mixed = replace(stranded, level=OLD_DISK_RETURN_LEVEL - 1)
    assert VM not in removal.without_node(mixed, "n3").vms


def test_return_cancels_only_a_postponed_deletion(stranded: ClusterState) -> None:
    vm, old = stranded.vms[VM], replace(stranded.old_disks[key_of(stranded)], deleting=True)
    at_risk = replace(stranded, level=ACTIVITIES_LEVEL)
    healthy = told(at_risk, replace(SILENT, node="n3", silent=False))
    assert not return_blocker(at_risk, vm, old, host_is_off=True)
    for current, deleted in ((healthy, old), (at_risk, replace(old, data_lost=True))):
        assert "is being deleted" in return_blocker(current, vm, deleted, host_is_off=True)


def test_removal_of_a_node_gives_no_vm_the_old_disk_of_its_former_tenant(
    stranded: ClusterState,
) -> None:
    transferred = with_old_disk(stranded, tenant="former")
    for level, node in ((OWNERSHIP_LEVEL - 1, "n1"), (OWNERSHIP_LEVEL, "n3")):
        assert (
            return_from_removed_node(replace(transferred, level=level), "n3").vms[VM].node == node
        )
