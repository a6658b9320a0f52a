"""Each field of `VmRecord` declares its fate in a failover, a restore, a clone and an undeletion.

A test gives one field a sample value, runs the real rules, and looks at the field afterwards.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Any

import pytest
from msgspec.structs import fields, replace
from rpds import HashTrieMap

from blixard.hypervisor.fake.domains import FACTS
from blixard.model.backup_coverage import RecentBackup
from blixard.model.cpu import CoreAssignment
from blixard.model.device import DeviceAssignment
from blixard.model.drill import DrillOrigin
from blixard.model.errors import BlixardError
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.machine_layout import MachineLayout, root_ports
from blixard.model.platform import Platform
from blixard.model.pool import DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.ceph_clients import CephClients
from blixard.model.replicated.crashes import CrashRecord
from blixard.model.replicated.deleted_vms import RetainVm, UndeleteVm
from blixard.model.replicated.devices import ReleasingDevices
from blixard.model.replicated.disk_damage import DiskDamageRecord
from blixard.model.replicated.firmware_state import (
    FirmwarePart,
    FirmwareStateRecord,
)
from blixard.model.replicated.former_settings import FirstStaticAddress, FormerSettings
from blixard.model.replicated.handover import FailoverAttempt, HandoverRecord
from blixard.model.replicated.live_changes import LiveChange
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.logins import Accounts, LoginRecord, Logins
from blixard.model.replicated.records import Cloning, Restoring, VmRecord, VmReport
from blixard.model.replicated.rollbacks import Captures, Rollback
from blixard.model.replicated.secret import Sealed
from blixard.model.replicated.snapshots import RevertOrder, SnapshotRecord, SnapshotScope
from blixard.model.standby import StandbyRecord
from blixard.model.verification import VerificationRecord, VerificationState
from blixard.model.vm import DesiredState, Power, PowerAction, SnapshotState, VmSpec, VmState
from blixard.model.vm_recovery import OldDiskRecord, RecoveryRecord
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import RETAINED_DAMAGE_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm.disk_damage import known_damage
from tests.support.devices import cards
from tests.support.migration.operations import migration_record
from tests.system.sim.moves.cluster import SHA, VM, first_state


class Fate(Enum):
    KEPT = "the field has its earlier value"
    RESET = "the field has its default, or in a restore the value from the backup"
    NEW = "the field has a new value"
    REFUSED = "the operation is refused"


KEPT, RESET, NEW, REFUSED = Fate
FIRST = first_state(replicas=True)
BACKED_UP = VmRecord(
    **{f.name: getattr(FIRST.vms[VM], f.name) for f in fields(VmRecord) if f.required}
)
STOPPED = VmReport(state=VmState.STOPPED, power_generation=7)
REPLICAS = (StandbyRecord(node="n2", checkpoint="c"),)
BASE = replace(BACKED_UP, report=STOPPED, standbys=REPLICAS)
DAMAGE = (DiskDamageRecord(volume="", problem="has corrupt data"),)
CORRUPT = VerificationRecord(state=VerificationState.DAMAGED, damage=DAMAGE)
RECOVERY = RecoveryRecord(source="n3", epoch=0, at_ms=1, copy_at_ms=1, verification=CORRUPT)
SEALED = Sealed(key_id="k", wrapped_key=b"w", box=b"b", fingerprint="f")
SNAPSHOTS = (SnapshotRecord(name="s", state=SnapshotState.READY),)
REVERT = RevertOrder(snapshot="s", memory=False, boot_revision=0)
HANDOVER = HandoverRecord(id=1, epoch=0, reason="", age_ms=1, stopped_at_ms=0, is_automatic=False)
DEVICES = (DeviceAssignment(device_class="gpu", node="n1", devices=cards(1)),)
LOGINS = LoginRecord(Accounts(), Logins(), Logins(), applied_at_ms={"ssh_keys": 7})
RELEASING = ReleasingDevices(assignments=DEVICES, config_revision=7)

FATES: dict[str, tuple[Any, Fate, Fate, Fate, Fate]] = {
    # field: (sample, failover, restore, clone, undelete)
    "name": (BASE.name, KEPT, KEPT, NEW, KEPT),
    "uuid": (VM, KEPT, KEPT, NEW, KEPT),
    "spec": (replace(BASE.spec, description="later"), KEPT, RESET, NEW, KEPT),
    "node": ("n1", NEW, KEPT, KEPT, KEPT),
    "image": (BASE.image, KEPT, KEPT, KEPT, KEPT),
    "image_sha256": (SHA, KEPT, KEPT, KEPT, KEPT),
    "image_format": (BASE.image_format, KEPT, KEPT, KEPT, KEPT),
    "disk_bytes": (512, KEPT, RESET, KEPT, KEPT),
    "power": (Power.RUNNING, KEPT, RESET, RESET, RESET),
    "power_generation": (7, NEW, NEW, RESET, KEPT),
    "stop_force": (True, KEPT, RESET, RESET, RESET),
    "stop_timeout_seconds": (7, KEPT, RESET, RESET, RESET),
    "deleting": (True, REFUSED, REFUSED, REFUSED, RESET),
    "revision": (7, NEW, NEW, RESET, NEW),
    "config_revision": (7, NEW, NEW, RESET, NEW),
    "created_at_ms": (7, KEPT, KEPT, NEW, KEPT),
    "report": (STOPPED, NEW, RESET, RESET, RESET),
    "since_ms": (7, NEW, NEW, NEW, NEW),
    "sealed_user_data": (SEALED, KEPT, RESET, KEPT, KEPT),
    "action": (PowerAction.RESET, RESET, RESET, RESET, RESET),
    "reboot_revision": (7, RESET, RESET, RESET, KEPT),
    "snapshots": (SNAPSHOTS, RESET, REFUSED, RESET, KEPT),
    "revert": (REVERT, RESET, RESET, RESET, RESET),
    "cdrom_sha256": (SHA, KEPT, RESET, KEPT, KEPT),
    "detaching": (("data",), RESET, RESET, RESET, RESET),
    "clone_of": ("u0", KEPT, REFUSED, REFUSED, REFUSED),
    "cloning": (Cloning(snapshot="s"), KEPT, REFUSED, REFUSED, REFUSED),
    "tenant": ("acme", KEPT, RESET, RESET, KEPT),  # The proposer then sets the caller's tenant.
    "platform": (7, KEPT, KEPT, KEPT, KEPT),
    "layout": (MachineLayout(root_ports(1)), KEPT, RESET, KEPT, KEPT),
    "epoch": (7, NEW, NEW, RESET, KEPT),
    "root_epoch": (7, KEPT, NEW, RESET, KEPT),
    "moving": ("m", RESET, REFUSED, REFUSED, RESET),
    "home": ("n3", KEPT, KEPT, RESET, KEPT),
    "drivers_sha256": (SHA, KEPT, RESET, KEPT, KEPT),
    "restoring": (Restoring(id="a", store="s", backup="a"), KEPT, REFUSED, REFUSED, KEPT),
    "standbys": (REPLICAS, KEPT, RESET, RESET, RESET),
    "recovery": (RECOVERY, NEW, NEW, RESET, KEPT),
    # After a failover, the new node clears the damage once it has promoted the replica.
    "disk_damage": (DAMAGE, KEPT, RESET, RESET, KEPT),
    "armed_epoch": (0, KEPT, RESET, RESET, RESET),  # It is valid for one epoch only.
    "failover_ages_ms": ((7,), KEPT, RESET, RESET, KEPT),
    "crash": (CrashRecord(power_generation=0, at_ms=1), KEPT, RESET, RESET, RESET),
    "root_location": (DiskLocation(turn=7), NEW, NEW, RESET, KEPT),
    "retention_seconds": (7, KEPT, RESET, RESET, RESET),
    "was_undeleted": (True, KEPT, RESET, RESET, KEPT),
    "handover": (HANDOVER, RESET, REFUSED, RESET, RESET),
    "failover_attempt": (FailoverAttempt(epoch=0, failed_at_ms=1), RESET, RESET, RESET, RESET),
    "live_change": (LiveChange(revision=1, fields=("vcpus",)), KEPT, RESET, RESET, RESET),
    "awaited_addresses": (("10.0.0.7",), KEPT, RESET, RESET, RESET),
    "generation_uuid": ("g", NEW, NEW, NEW, NEW),
    "snapshot_scopes": ({"s": SnapshotScope(disk_only=True)}, RESET, REFUSED, RESET, KEPT),
    "drill": (DrillOrigin(operation="d", name="db"), KEPT, REFUSED, REFUSED, REFUSED),
    "ceph_clients": (CephClients(epoch=0), KEPT, RESET, RESET, KEPT),
    "recent_backups": ((RecentBackup("b", "s", 1),), KEPT, KEPT, RESET, KEPT),
    "live_copy": (LiveCopy("c", LiveCopyStatus()), REFUSED, REFUSED, RESET, REFUSED),
    # Assignments follow the spec, which asks for no device here.
    "devices": (DEVICES, RESET, RESET, RESET, RESET),
    "releasing_devices": (RELEASING, RESET, RESET, RESET, RESET),
    "cores": ((CoreAssignment("n1", ()),), RESET, RESET, RESET, RESET),
    "firmware_state": (FirmwareStateRecord((FirmwarePart.TPM,)), RESET, RESET, RESET, KEPT),
    "clone_target": ("n3", RESET, REFUSED, RESET, RESET),
    "unexamined": (True, KEPT, RESET, RESET, KEPT),  # The next report replaces the value.
    "shutdown_overdue": (True, KEPT, RESET, RESET, KEPT),  # Likewise.
    "root_disk_created": (True, KEPT, RESET, RESET, KEPT),
    "captures": (Captures(0, at_ms=7), KEPT, NEW, RESET, KEPT),  # It is valid for one epoch only.
    "diverged_replicas": (
        (OldDiskRecord("5f3a9c01", VM, "web1", "n3", 1),),
        KEPT,
        KEPT,
        RESET,
        RESET,
    ),
    "former_settings": ((FormerSettings(1, 2, BASE.spec, 0),), KEPT, RESET, RESET, KEPT),
    "first_static_address": (FirstStaticAddress(2), KEPT, RESET, RESET, KEPT),
    "first_boot_generation": (7, KEPT, RESET, RESET, KEPT),
    # The replica may lack a change that was applied after it was taken.
    "logins": (LOGINS, NEW, RESET, RESET, KEPT),
    "rollback": (Rollback(("",), 1, 7, 0), RESET, RESET, RESET, KEPT),
}
COMPANIONS: dict[str, dict[str, Any]] = {
    "disk_bytes": {"spec": replace(BASE.spec, disk_mib=1)},
    "deleting": {"retention_seconds": 60},
    "cdrom_sha256": {"spec": replace(BASE.spec, cdrom=BASE.image)},
    "drivers_sha256": {"spec": replace(BASE.spec, drivers=BASE.image)},
    "cloning": {"clone_of": "u0"},
    "generation_uuid": {"spec": replace(BASE.spec, generation_id=True)},
    "snapshot_scopes": {"snapshots": SNAPSHOTS},
}
"""The other values without which a sample cannot occur."""


def state_with(**values: Any) -> ClusterState:
    vm = replace(BASE, **values)
    nodes = {name: replace(node, offer=FACTS.offer) for name, node in FIRST.nodes.items()}
    state = replace(vm_table.with_nodes(FIRST, HashTrieMap(nodes)), vm_retention_seconds=60)
    if vm.platform:
        state = replace(state, platforms=HashTrieMap({vm.platform: Platform(number=vm.platform)}))
    if vm.moving:
        migration = migration_record(vm.moving, VM, target="n3")
        state = replace(state, operations=HashTrieMap({migration.id: migration}))
    return vm_table.with_all_vms(state, [vm])


def commit(state: ClusterState, *bodies: Any) -> ClusterState:
    for body in bodies:
        command = c.Command(level=state.level, at_ms=100, age_ms=100, proposer="n1", body=body)
        state, outcome = apply(state, command)
        if outcome.code is not None:
            raise BlixardError(outcome.code, outcome.message)
    return state


def failover(state: ClusterState) -> VmRecord:
    body = c.RecoverVm(uuid=VM, expect_revision=state.vms[VM].revision, node="n2", host_is_off=True)
    return commit(state, c.NoteSilence(node="n1", silent=True), body).vms[VM]


def restore(state: ClusterState) -> VmRecord:
    restoring = Restoring(id="b", store="s", backup="b", revision=state.vms[VM].revision)
    vm = replace(BACKED_UP, restoring=restoring)
    return commit(
        state, c.ImportVm(image=replace(state.images[vm.image], holders=("n1",)), vm=vm)
    ).vms[VM]


def clone(state: ClusterState) -> VmRecord:
    desired = DesiredVm(
        spec=VmSpec(name="copy"), given=frozenset(), state=DesiredState.STOPPED, clone_of=BASE.name
    )
    body = plan_vm(state, desired).body
    assert isinstance(body, c.CreateVm)
    return commit(state, replace(body, vm=replace(body.vm, uuid="u2"))).vms["u2"]


def undelete(state: ClusterState) -> VmRecord:
    delete = c.DeleteVm(uuid=VM, stop_force=True, stop_timeout_seconds=0)
    state = commit(state, delete, RetainVm(uuid=VM, size_bytes=1))
    revision = state.deleted_vms[VM].vm.revision
    return commit(state, UndeleteVm(uuid=VM, expect_revision=revision, name=BASE.name)).vms[VM]


def fate_in(operation: Callable[[ClusterState], VmRecord], field: str) -> Fate:
    sample = FATES[field][0]
    state = state_with(**{field: sample}, **COMPANIONS.get(field, {}))
    try:
        value = getattr(operation(state), field)
    except BlixardError as error:
        print(f"{operation.__name__}: {error}")
        return REFUSED
    if value == sample:
        return KEPT
    return RESET if value == getattr(BACKED_UP, field) else NEW


@pytest.mark.parametrize("field", fields(VmRecord), ids=lambda field: field.name)
def test_field_has_its_declared_fate(field: Any) -> None:
    assert field.name in FATES, "decide what each operation does with the new field, and add a row"
    sample, *declared = FATES[field.name]
    assert sample != field.default
    found = [fate_in(operation, field.name) for operation in (failover, restore, clone, undelete)]
    assert [fate.name for fate in found] == [fate.name for fate in declared]


def test_undeleted_vm_keeps_its_corruption_only_from_the_level_on() -> None:
    state = state_with(recovery=RECOVERY)
    assert known_damage(undelete(state)) == DAMAGE
    assert not known_damage(undelete(replace(state, level=RETAINED_DAMAGE_LEVEL - 1)))


def test_deletion_leaves_a_running_verification_incomplete() -> None:
    vm = undelete(state_with(recovery=replace(RECOVERY, verification=VerificationRecord())))
    assert vm.recovery.verification.state is VerificationState.INCOMPLETE
