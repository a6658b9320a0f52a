"""States in which the VM ``web`` has given activities, and a command for each action."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.drill import DrillOrigin
from blixard.model.ha import HaMode
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.operation import OperationKind
from blixard.model.pool import DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.handover import BeginHandover, HandoverRecord
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.records import Cloning, Restoring, VmReport
from blixard.model.replicated.snapshots import RevertOrder, SnapshotRecord
from blixard.model.verification import VerificationRecord
from blixard.model.vm import DiskSpec, Power, PowerAction, SnapshotState, VmState
from blixard.model.vm_recovery import RebuildVm, RecoverVm, RecoveryRecord, ReturnToOldDisk
from blixard.model.volume import VolumeRecord
from blixard.state.activities.kinds import Action, Activity
from blixard.state.replication.former_roots import with_root_only
from blixard.state.replication.old_disks import record_old_disk
from blixard.state.tables import vms as vm_table
from tests.support.clusters.ha_model import HaCluster
from tests.support.migration.operations import migration_record

_READY = SnapshotRecord(name="ready", state=SnapshotState.READY)
_RECOVERY = RecoveryRecord(source="n2", epoch=0, at_ms=1, copy_at_ms=1)
_FIELDS: dict[Activity, dict[str, Any]] = {
    Activity.DELETION: {"deleting": True},
    Activity.DRILL: {"drill": DrillOrigin("drill", "db")},
    Activity.LIVE_COPY: {
        "live_copy": LiveCopy(
            "copy", LiveCopyStatus(), {"store": "nas", "backup": "b"}, ("data",), None, True
        )
    },
    Activity.HANDOVER: {
        "handover": HandoverRecord(
            id=1, epoch=0, reason="", age_ms=0, stopped_at_ms=0, is_automatic=False
        )
    },
    Activity.FAILOVER: {"recovery": replace(_RECOVERY, awaits_takeover=True)},
    Activity.RETURN: {"recovery": replace(_RECOVERY, old_disk="other", awaits_old_disk=True)},
    Activity.RESTORE: {"restoring": Restoring("staged", "nas", "b")},
    Activity.REBUILD: {"root_epoch": 0},
    Activity.DISK_MOVE: {"root_location": DiskLocation(target="fast")},
    Activity.MIGRATION: {"moving": "move"},
    Activity.CLONING: {"clone_of": "bystander"},
    Activity.REVERT: {
        "revert": RevertOrder(snapshot="other", memory=False, boot_revision=0),
        "action": PowerAction.REVERT,
        "power_generation": 4,
    },
    Activity.SNAPSHOT: {"snapshots": (_READY, SnapshotRecord(name="pending"))},
    Activity.STREAMING: {
        "report": VmReport(state=VmState.STOPPED, power_generation=2, streaming=True)
    },
    Activity.VERIFICATION: {
        "recovery": replace(_RECOVERY, verification=VerificationRecord(total_bytes=1))
    },
}


def _volume(name: str) -> VolumeRecord:
    return VolumeRecord(name=name, uuid=name, node="n1", size_mib=1)


class Situation(HaCluster):
    """``web`` is off on n1, with a volume, a snapshot, a replica on n2 and an old disk on n3."""

    def __init__(self, *activities: Activity) -> None:
        super().__init__(5)
        self.add_pool_vm("bystander", "n4")
        self.add_vm(ha=HaMode.NONE)
        spec = replace(self.vm().spec, disks=(DiskSpec(volume="data", size_mib=1),))
        self.commit(self.change(spec=spec, power=Power.STOPPED, volumes=(_volume("data"),)))
        self.report("web", VmState.STOPPED)
        self._idle = replace(self.vm(), report=VmReport(), standbys=UNSET)
        self.edit(snapshots=(_READY,))
        (old,) = record_old_disk(self.state, self.vm(), "n3", ()).old_disks.values()
        old = replace(old, id="old", paths=("/data/vms/old/root.qcow2",))
        self.state = replace(self.state, old_disks=HashTrieMap({"old": old}))
        for activity in activities:
            self._begin(activity)

    def edit(self, **fields: Any) -> None:
        self.state = vm_table.put(self.state, replace(self.vm(), **fields))

    def change(self, **fields: Any) -> c.ChangeVm:
        vm = self.vm()
        return replace(c.ChangeVm(uuid="web", expect_revision=vm.revision, spec=vm.spec), **fields)

    def lose_host(self) -> None:
        self.commit(c.NoteSilence(node="n1", silent=True))

    def _begin(self, activity: Activity) -> None:
        match activity:
            case Activity.MIGRATION:
                operations = HashTrieMap({"move": migration_record("move", "web")})
                self.state = replace(self.state, operations=operations)
            case Activity.PLAIN_CLONE_SOURCE:
                self.state = vm_table.put(self.state, replace(self._clone("a").vm, cloning=UNSET))
            case Activity.CLONE_SOURCE:
                self.state = vm_table.put(self.state, self._clone("b").vm)
            case Activity.REBUILD:
                recorded = record_old_disk(self.state, self.vm(), "n1", ())
                self.state = with_root_only(self.state, recorded)
            case Activity.BACKUP:
                backup = BackupOperationRecord(
                    id="b",
                    kind=OperationKind.BACKUP_VM,
                    node="n1",
                    name="web",
                    vm="web",
                    tenant="default",
                    store="nas",
                    backup="b",
                )
                self.state = replace(self.state, backup_operations=HashTrieMap({"b": backup}))
        self.edit(**_FIELDS.get(activity, {}))

    def _clone(self, name: str) -> c.CreateVm:
        spec = replace(self._idle.spec, name=name, disks=())
        return c.CreateVm(
            vm=replace(
                self._idle, name=name, uuid=name, spec=spec, clone_of="web", cloning=Cloning()
            )
        )

    def commands(self) -> dict[Action, c.Body]:
        """Return a command for each action that a caller can request of the idle VM."""
        vm = self.vm()
        this: dict[str, Any] = {"uuid": "web", "expect_revision": vm.revision}
        disks = (*vm.spec.disks, DiskSpec(volume="more", size_mib=1))
        restored = replace(self._idle, restoring=Restoring("new", "nas", "b", vm.revision))
        image = replace(self.state.images[vm.image], holders=("n1",))
        return {
            Action.CHANGE: self.change(new_name="renamed"),
            Action.START: self.change(power=Power.RUNNING),
            Action.RECONFIGURE: self.change(spec=replace(vm.spec, vcpus=2)),
            Action.GROW_ROOT_DISK: self.change(disk_bytes=2),
            Action.GROW_VOLUME: c.ChangeVolume(name="data", expect_revision=1, size_mib=2),
            Action.CHANGE_VOLUMES: self.change(
                spec=replace(vm.spec, disks=disks), volumes=(_volume("more"),)
            ),
            Action.TRANSFER: self.change(tenant="other"),
            Action.DELETE: c.DeleteVm(**this, stop_force=True, stop_timeout_seconds=1),
            Action.TAKE_SNAPSHOT: c.CreateVmSnapshot(**this, name="new"),
            Action.DELETE_SNAPSHOT: c.DeleteVmSnapshot(**this, name="ready"),
            Action.REVERT: c.RevertVm(**this, snapshot="ready", power=Power.STOPPED),
            Action.CLONE: self._clone("new"),
            Action.MIGRATE: c.BeginMigration(
                operation=migration_record("new", "web"), expect_revision=vm.revision
            ),
            Action.RESTORE: c.ImportVm(image=image, vm=restored),
            Action.REBUILD: RebuildVm(**this, image=image.key, image_sha256=image.sha256),
            Action.HAND_OVER: BeginHandover(
                **this, expect_since_ms=vm.since_ms, reason="", is_automatic=False
            ),
            Action.FAIL_OVER: RecoverVm(**this, node="n2"),
            Action.FAIL_OVER_FENCED: RecoverVm(**this, node="n2", host_is_off=True),
            Action.RETURN: ReturnToOldDisk(**this, old_disk="old", starts=False),
            Action.RETURN_FENCED: ReturnToOldDisk(
                **this, old_disk="old", starts=False, host_is_off=True
            ),
            Action.ASSIGN_ADDRESSES: c.GiveAddresses(**this, addresses={}),
        }
