"""The rules for snapshots of VMs."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.record import VmRecord
from blixard.model.snapshot import SNAPSHOTS_MAX, RevertOrder, SnapshotRecord
from blixard.model.taken import taken
from blixard.model.vm import PowerAction, SnapshotState, VmSpec
from blixard.state import permits, vm_table
from blixard.state.clones import check_not_copied, check_not_read, why_saved
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

Step = tuple[ClusterState, str]

REVERT_ORDERS = 2
"""A revert is two orders: to note it at the domain, then to carry it out."""


def create(state: ClusterState, command: c.Command, body: c.CreateVmSnapshot) -> Step:
    """A snapshot to take, if its name is free and there is room for one more.

    Not while a guest may still hold a volume that was taken from it: a revert would take that
    back, see why_not_other_disks.
    """
    vm = _as_decided(state, body.uuid, body.expect_revision)
    old = find(vm, body.name)
    if old is not None and old.state is not SnapshotState.FAILED:
        raise Refused(
            Code.ALREADY_EXISTS,
            f"VM {vm.name} has a snapshot {body.name} already",
            field="snapshot",
        )
    check_not_copied(state, vm)
    if reason := why_saved(vm):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")
    if vm.spec.tpm:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} has a TPM, whose keys a snapshot would not hold: export the VM instead",
            field="name",
        )
    if vm.detaching is not UNSET:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the guest of VM {vm.name} has not let go of {', '.join(vm.detaching)} yet, which the "
            "snapshot would hold: wait until it has",
            field="name",
        )
    others = tuple(one for one in vm.kept_snapshots if one.name != body.name)
    if len(others) >= SNAPSHOTS_MAX:
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"VM {vm.name} has {len(others)} snapshots, as many as it may: delete one first",
            field="snapshot",
        )
    new = SnapshotRecord(
        name=body.name,
        description=body.description,
        after=vm.power_generation,
        created_at_ms=state.clock_ms,
    )
    if command.level >= c.IMAGE_NAMES_LEVEL and vm.cdrom_sha256 is not UNSET:
        new = replace(new, disc=vm.spec.cdrom, disc_sha256=vm.cdrom_sha256)
    if vm.drivers_sha256 is not UNSET:
        new = replace(new, drivers=(vm.spec.drivers, vm.drivers_sha256))
    return _put(state, replace(vm, snapshots=(*others, new), revision=vm.revision + 1))


def delete(state: ClusterState, command: c.Command, body: c.DeleteVmSnapshot) -> Step:
    """A snapshot to remove; not the one that the VM is on its way to."""
    vm = _as_decided(state, body.uuid, body.expect_revision)
    old = _known(vm, body.name)
    if vm.reverting_to is not None and vm.reverting_to.snapshot == body.name:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is being reverted to {body.name}",
            field="snapshot",
        )
    check_not_read(state, vm)
    new = replace(old, state=SnapshotState.DELETING, code=None, message="")
    return _put(state, replace(_with(vm, new), revision=vm.revision + 1))


def revert(state: ClusterState, command: c.Command, body: c.RevertVm) -> Step:
    """An order to go back to a snapshot that is ready."""
    vm = _as_decided(state, body.uuid, body.expect_revision)
    if vm.reverting_to is not None:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is being reverted to {vm.reverting_to.snapshot}",
            field="snapshot",
        )
    check_not_copied(state, vm)
    old = _known(vm, body.snapshot)
    if old.state is not SnapshotState.READY:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"snapshot {old.name} is {old.state}, not ready",
            field="snapshot",
        )
    ordered = replace(
        _with(vm, replace(old, code=None, message="")),
        power=body.power,
        power_generation=vm.power_generation + REVERT_ORDERS,
        stop_force=False,
        stop_timeout_seconds=0,
        action=PowerAction.REVERT,
        revert=RevertOrder(snapshot=old.name, memory=old.memory, boot_revision=old.boot_revision),
        revision=vm.revision + 1,
    )
    return _put(state, ordered)


def report(state: ClusterState, command: c.Command, body: c.ReportVmSnapshot) -> Step:
    """What the owning node has done; refused where a caller has ordered something else since."""
    vm = permits.known(state, body.uuid)
    old = _known(vm, body.snapshot.name)
    if old.state is not body.seen:
        raise Refused(Code.CONFLICT, f"snapshot {old.name} is {old.state}, not {body.seen}")
    if not body.gone:
        new = body.snapshot
        if command.level >= c.TAKEN_LEVEL and new.memory and old.state is SnapshotState.CREATING:
            has = taken(vm)
            new = replace(new, vcpus=has.vcpus, memory_mib=has.memory_mib)
        return _put(state, _with(vm, new))
    left = tuple(one for one in vm.kept_snapshots if one.name != old.name)
    return _put(state, replace(vm, snapshots=left or UNSET))


def why_not_other_disks(vm: VmRecord, spec: VmSpec) -> str:
    """Why a VM may not get the volumes of `spec`; '' where it may.

    Its snapshots hold those it has: a revert would take a volume back that is another's by then.
    """
    if not vm.kept_snapshots or _disks(vm.spec) == _disks(spec):
        return ""
    names = ", ".join(one.name for one in vm.kept_snapshots)
    return f"VM {vm.name} has the snapshots {names}, which hold its volumes: delete them first"


def _disks(spec: VmSpec) -> set[tuple[str, bool]]:
    return {(disk.volume, disk.read_only) for disk in spec.disks}


def find(vm: VmRecord, name: str) -> SnapshotRecord | None:
    """A VM's snapshot of that name."""
    return next((one for one in vm.kept_snapshots if one.name == name), None)


def _known(vm: VmRecord, name: str) -> SnapshotRecord:
    found = find(vm, name)
    if found is None:
        raise Refused(Code.NOT_FOUND, f"VM {vm.name} has no snapshot {name}", field="snapshot")
    return found


def _as_decided(state: ClusterState, uuid: str, revision: int) -> VmRecord:
    vm = permits.known(state, uuid)
    if vm.deleting:
        raise Refused(Code.FAILED_PRECONDITION, f"VM {vm.name} is being deleted", field="name")
    if vm.revision != revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} changed meanwhile")
    permits.check_idle(state, vm)
    return vm


def _with(vm: VmRecord, snapshot: SnapshotRecord) -> VmRecord:
    changed = tuple(snapshot if one.name == snapshot.name else one for one in vm.kept_snapshots)
    return replace(vm, snapshots=changed)


def _put(state: ClusterState, vm: VmRecord) -> Step:
    return vm_table.put(state, vm), vm.uuid
