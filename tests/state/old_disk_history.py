"""The part of a recorded history in which a VM returns to its old disks."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.replicated.rollbacks import MarkedDisk, ReportUnknownAges
from blixard.model.standby import ReportStandbys, StandbyRecord
from blixard.model.vm import VmSpec, VmState
from blixard.model.vm_recovery import (
    KeepOldDisk,
    OldDiskCause,
    OldDiskOrigin,
    OldDiskRecord,
    RebuildVm,
    ReleaseReplica,
)
from tests.state.ha_history import Log

_VM = "returner"


def append_old_disk_commands(entries: list[bytes]) -> None:
    """Extend a history that has the nodes h1 and h2."""
    log = Log(entries)
    image = log.state.images_sorted()[0]
    vm = VmRecord(
        name=_VM,
        uuid=_VM,
        spec=VmSpec(name=_VM, image=image.key, vcpus=1, memory_mib=64),
        node="h1",
        image=image.key,
        image_sha256=image.sha256,
        image_format=image.format,
        disk_bytes=image.virtual_size_bytes,
    )
    log.accept(c.CreateVm(vm=vm))
    replica = StandbyRecord(node="h2", checkpoint="a")
    log.accept(ReportStandbys(uuid=_VM, epoch=0, standbys=(replica,)), "h1")
    log.accept(c.RecoverVm(uuid=_VM, expect_revision=1, node="h2"))
    log.accept(c.FinishRecovery(uuid=_VM, epoch=1, copy_at_ms=0), "h2")
    key = _set_aside(log, "h1")
    body = c.ReturnToOldDisk(uuid=_VM, expect_revision=3, old_disk=key, starts=False)
    log.refuse(body)
    log.refuse(replace(body, host_is_off=True))
    stopped = VmReport(state=VmState.STOPPED, power_generation=1)
    log.accept(c.ReportVm(uuid=_VM, report=stopped), "h2")
    log.accept(body)
    log.refuse(c.DeleteOldDisk(id=key))
    log.accept(c.FinishRecovery(uuid=_VM, epoch=2, copy_at_ms=0), "h1")
    log.accept(c.DeleteOldDisk(id=_set_aside(log, "h2"), data_lost=True))
    _rebuild_and_return(log)
    _keep_replaced_disks(log)


def _rebuild_and_return(log: Log) -> None:
    def report_stopped() -> int:
        vm = log.state.vms[_VM]
        stopped = VmReport(state=VmState.STOPPED, power_generation=vm.power_generation)
        log.accept(c.ReportVm(uuid=_VM, report=stopped), "h1")
        return vm.revision

    image = log.state.images_sorted()[-1]
    log.accept(RebuildVm(_VM, report_stopped(), image.key, image.sha256))
    key = _set_aside(log, "h1")
    log.accept(c.ReturnToOldDisk(_VM, report_stopped(), key, starts=False))
    _set_aside(log, "h1")
    log.accept(c.FinishRecovery(uuid=_VM, epoch=4, copy_at_ms=0), "h1")


def _keep_replaced_disks(log: Log) -> None:
    vm = log.state.vms[_VM]
    origin = OldDiskOrigin(log.state.clock_ms, {"": ""}, vm.image_sha256, vm.disk_bytes)
    restored = OldDiskRecord(
        id="0000cafe",
        vm=_VM,
        name=_VM,
        node="h1",
        at_ms=log.state.clock_ms,
        paths=("/data/vms/old-0000cafe/root.qcow2",),
        origin=replace(origin, cause=OldDiskCause.RESTORE),
    )
    log.refuse(KeepOldDisk(old_disk=replace(restored, node="h2")), "h1")
    replica = replace(restored, origin=replace(origin, cause=OldDiskCause.REPLICA))
    log.refuse(KeepOldDisk(old_disk=replica), "h1")
    log.accept(KeepOldDisk(old_disk=restored), "h1")
    log.accept(ReleaseReplica(uuid=_VM, id=restored.id), "h2")

    standby = StandbyRecord(node="h2", checkpoint="b", epoch=vm.permit_epoch)
    log.accept(ReportStandbys(uuid=_VM, epoch=vm.permit_epoch, standbys=(standby,)), "h1")
    root_disk = MarkedDisk(_VM, turn=vm.location.turn)
    unknown = ReportUnknownAges(_VM, log.state.vms[_VM].revision, (root_disk,), (_VM,))
    log.refuse(unknown, "h2")
    log.refuse(replace(unknown, disks=()), "h1")
    log.accept(unknown, "h1")
    (plan,) = log.state.vms[_VM].diverged_replicas or ()
    log.accept(ReleaseReplica(uuid=_VM, id=plan.id), "h2")


def _set_aside(log: Log, node: str) -> str:
    (key,) = (old.id for old in log.state.old_disks.values() if old.vm == _VM and old.awaited)
    log.accept(c.ReportOldDisk(id=key, paths=(f"/data/vms/old-{key}/root.qcow2",)), node)
    return key
