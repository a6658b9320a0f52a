"""A restore that replaces a VM whose host is off follows the rules of a failover."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Restoring, VmReport
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.vm import VmState
from blixard.model.volume import VolumeRecord
from blixard.scheduler.backup import restores
from blixard.services.authz.actions import command_actions
from blixard.services.replication.fencing import Fence
from blixard.state.backup.restores import remove_replaced_vm
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import ACTIVITIES_LEVEL
from tests.state.migration.test_operations import (
    TO_TARGET,
    VM,
    S,
    advance_through,
    begin,
    refused,
    step,
    told,
)
from tests.state.replication.test_failover import NEWER, SILENT, state, with_vm

__all__ = ["state"]


def restore(state: ClusterState, node: str = "n3") -> c.ImportVm:
    """Return the command that restores a backup with the volume `data`, but without `late`."""
    old = state.vms[VM]
    restoring = Restoring(
        id="s",
        store="nas",
        backup="b",
        revision=old.revision,
        volumes=("v-data",),
        host_is_off=True,
    )
    vm = replace(
        old,
        node=node,
        spec=replace(old.spec, disks=old.spec.disks[:1]),
        report=VmReport(),
        restoring=restoring,
        **dict.fromkeys(("standbys", "moving", "snapshots"), UNSET),
    )
    volume = VolumeRecord(name="data", uuid="v-restored", node=node, size_mib=1)
    return c.ImportVm(
        image=replace(state.images["tiny:1"], holders=(node,)), vm=vm, volumes=(volume,)
    )


def test_old_node_loses_the_run_permit_and_keeps_its_disks(state: ClusterState) -> None:
    assert "n1 is reachable" in refused(state, restore(state), "n3").message
    state = told(state, SILENT)
    after = told(state, restore(state), proposer="n3")
    assert (after.vms[VM].node, after.vms[VM].permit_epoch) == ("n3", 1)
    assert {name: volume.node for name, volume in after.volumes.items()} == {
        "data": "n3",
        "late": "n1",
    }
    (old,) = after.old_disks.values()
    assert (old.node, old.volumes) == ("n1", {"v-data": "data"})
    report = c.ReportVm(uuid=VM, report=VmReport(state=VmState.RUNNING))
    assert refused(after, report, "n1").code is Code.PERMISSION_DENIED
    assert refused(after, restore(state, "n2"), "n2").code is Code.CONFLICT


def test_old_disk_gets_the_volumes_that_a_pending_restore_replaces(state: ClusterState) -> None:
    pending = Restoring(id="first", store="nas", backup="b", volumes=("v-old",))
    state = replace(with_vm(told(state, SILENT), restoring=pending), level=ACTIVITIES_LEVEL)
    (old,) = remove_replaced_vm(state, restore(state)).old_disks.values()
    assert old.volumes == {"v-old": "replaced-v-old", "v-data": "data"}
    assert old.is_damaged


def test_replacing_a_running_vm_on_its_own_node_is_refused(state: ClusterState) -> None:
    command = restore(state, "n1")
    local = replace(command.vm, restoring=replace(command.vm.restoring, host_is_off=False))
    outcome = refused(state, replace(command, vm=local))
    assert (outcome.code, outcome.reason) == (Code.FAILED_PRECONDITION, Reason.VM_NOT_STOPPED)


def test_restore_is_authorized_as_a_failover_on_both_nodes(state: ClusterState) -> None:
    authorized = command_actions(state, restore(state), "VmService/RestoreVm")
    nodes = {
        action.resource.node for action in authorized if action.method == "VmService/RecoverVm"
    }
    assert nodes == {"n1", "n3"}


def test_migration_fails_unless_its_target_has_the_complete_guest(state: ClusterState) -> None:
    state = told(advance_through(told(state, begin(state)), *TO_TARGET[:2]), SILENT)
    assert "from migration o1" in refused(state, restore(state, "n2"), "n2").message
    assert told(state, restore(state), proposer="n3").operations["o1"].state is S.FAILED
    state = told(state, step(state, S.SWITCHING, arrived=True), proposer="n2")
    assert "blixard operation resolve o1" in refused(state, restore(state), "n3").message


def test_newer_replica_is_discarded_only_if_the_backup_is_selected_by_id(
    state: ClusterState,
) -> None:
    state = with_vm(told(state, SILENT), snapshots=(SnapshotRecord(name="before"),))
    vm, older_ms = state.vms[VM], NEWER.taken_at_ms - 1
    with pytest.raises(BlixardError, match="n3 has a replica of VM web1 that is newer"):
        restores.check_takeover(state, vm, "n2", backup_at_ms=older_ms, by_id=False)
    restores.check_takeover(state, vm, "n2", backup_at_ms=older_ms, by_id=True)
    restores.check_takeover(state, vm, "n2", backup_at_ms=NEWER.taken_at_ms, by_id=False)
    _, snapshots, replicas = restores.takeover_warnings(state, vm)
    assert snapshots.endswith("the VM loses before")
    assert replicas == "the VM's replicas on n3, n2 are discarded"


def test_cdrom_image_that_only_the_failed_host_has_is_ejected(state: ClusterState) -> None:
    disc = replace(state.images["tiny:1"], name="disc", sha256="cd" * 32, holders=("n1",))
    state = replace(state, images=state.images.insert(disc.key, disc))
    vm = state.vms[VM]
    adapted = restores.adapt_spec(
        state,
        replace(vm.spec, cdrom=disc.key),
        vm.name,
        replaced_vm=vm,
        keep_identity=True,
        discs={"cdrom": disc.sha256},
        used_volume_names=frozenset(state.volumes),
        lost_node="n1",
    )
    assert (adapted.spec.cdrom, adapted.spec.disks) == ("", vm.spec.disks)
    assert adapted.warnings == (
        "the CD-ROM drive is left empty: no reachable node has image disc:1",
    )


def test_host_is_off_does_not_cover_a_later_outage(state: ClusterState) -> None:
    state = told(state, SILENT)
    fence = Fence("n1", state.clock_ms)
    fence.check(state, state.vms[VM])
    back = told(state, c.NoteSilence(node="n1", silent=False))
    for later in (back, told(replace(back, clock_ms=back.clock_ms + 1), SILENT)):
        with pytest.raises(BlixardError, match="node n1 has been reachable"):
            fence.check(later, later.vms[VM])
