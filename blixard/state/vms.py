"""The rules for VMs."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.record import VmRecord
from blixard.model.secret import Sealed
from blixard.model.taken import taken
from blixard.model.vm import Power, PowerAction, VmSpec, may_follow
from blixard.model.vm_fields import BY_NAME, Change, Field, change_of, differing, redefines
from blixard.state import (
    addresses,
    affinity,
    clones,
    forwards,
    handover,
    images,
    macs,
    permits,
    platforms,
    vm_table,
)
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.snapshots import why_not_other_disks
from blixard.state.volumes import tie

Step = tuple[ClusterState, str]


def create(state: ClusterState, command: c.Command, body: c.CreateVm) -> Step:
    """A new VM: name and UUID free, image and node there, memory not above the node's."""
    vm = body.vm
    if (other := state.vm(vm.name)) is not None:
        being = "is being deleted" if other.deleting else "exists"
        raise Refused(Code.ALREADY_EXISTS, f"VM {vm.name} {being} already", field="spec.name")
    if vm.uuid in state.vms:
        raise Refused(Code.CONFLICT, f"UUID {vm.uuid} is taken")
    if state.image_by_content(vm.image_sha256) is None:
        raise Refused(Code.CONFLICT, f"image {vm.image} was deleted meanwhile", field="spec.image")
    if command.level >= c.IMAGE_NAMES_LEVEL:
        images.check_named(state, None, vm)
    _fits(state, vm.node, vm.spec)
    if vm.clone_of is UNSET:  # its disk is copied where it is
        affinity.check(state, command, vm, vm.node)
    clones.check_source(state, vm)
    if vm.report.power_generation or vm.deleting:
        raise Refused(Code.INVALID_ARGUMENT, "a new VM has no history")
    if command.level >= macs.UNIQUE_LEVEL:
        macs.check(state.macs, vm.uuid, (), vm.spec.nics)
    forwards.check(state, (), vm.spec.nics)
    state = platforms.for_new_vm(state, command, body.platform, vm.platform)
    if command.level >= c.ADDRESSES_LEVEL:
        addresses.check(state, vm, ())
    state, vm = tie(state, None, vm, body.volumes)
    return vm_table.put(state, vm), vm.uuid


def _fits(state: ClusterState, node_name: str, spec: VmSpec) -> None:
    node = state.nodes.get(node_name)
    if node is None:
        raise Refused(Code.CONFLICT, f"node {node_name} is not a member")
    if spec.most_memory_mib > node.memory_mib:
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"{spec.most_memory_mib} MiB do not fit: node {node.name} has {node.memory_mib} MiB",
            field="spec.max_memory_mib" if spec.max_memory_mib else "spec.memory_mib",
        )


def change(state: ClusterState, command: c.Command, body: c.ChangeVm) -> Step:
    """A new spec or power order, if the VM is still as it was when that was decided."""
    vm = _living(state, body.uuid)
    if vm.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} changed meanwhile")
    fields = differing(vm.spec, body.spec)
    for field in fields:
        if _fixed(field, vm, command, body):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"cannot change on an existing VM: delete {vm.name} and create it again",
                field=f"spec.{field.name}",
            )
    _fits(state, vm.node, body.spec)
    if body.disk_bytes and body.disk_bytes < vm.disk_bytes:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"{body.disk_bytes} bytes are fewer than the disk of {vm.name} has: it only grows",
            field="spec.disk_mib",
        )
    other_nics = body.spec.nics != vm.spec.nics
    if other_nics and command.level >= macs.UNIQUE_LEVEL:
        macs.check(state.macs, vm.uuid, vm.spec.nics, body.spec.nics)
    if other_nics and command.level >= c.ADDRESSES_LEVEL:
        addresses.check(state, replace(vm, spec=body.spec), vm.spec.nics)
    if other_nics:
        forwards.check(state, vm.spec.nics, body.spec.nics)
    if reason := why_not_other_disks(vm, body.spec):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="spec.disks")
    if reason := clones.why_unchanged(state, vm, body):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")
    changed = replace(
        vm,
        spec=body.spec,
        revision=vm.revision + 1,
        disk_bytes=body.disk_bytes or vm.disk_bytes,
        cdrom_sha256=_disc(vm, body),
        drivers_sha256=body.drivers_after(vm),
    )
    other_disc = (body.spec.cdrom, body.spec.drivers) != (vm.spec.cdrom, vm.spec.drivers)
    if other_disc and command.level >= c.IMAGE_NAMES_LEVEL:
        images.check_named(state, vm, changed)
    if body.user_data is not UNSET:
        changed = replace(changed, sealed_user_data=_new_user_data(vm, command, body.user_data))
        fields.append(BY_NAME["user_data"])
    changed = _redefined(vm, changed, fields)
    if body.platform is not UNSET:
        changed = _on_platform(state, vm, changed, body.platform)
    if body.disk_bytes or changed.config_revision != vm.config_revision:
        permits.check_idle(state, vm)  # what the target was made ready for stays as it is
    if command.level >= c.TAKEN_LEVEL and not vm.settled and vm.power is not Power.STOPPED:
        # Its node may just start it as it was, and has not said so yet: its next report will.
        has = taken(vm)
        if has != taken(changed):
            presumed = replace(vm.report, vcpus=has.vcpus, memory_mib=has.memory_mib)
            changed = replace(changed, report=presumed)
    state, changed = tie(state, vm, changed, body.volumes)
    if body.power is not None:
        changed = replace(
            changed,
            power=body.power,
            power_generation=vm.power_generation + _orders(body),
            stop_force=body.stop_force,
            stop_timeout_seconds=body.stop_timeout_seconds,
            action=UNSET if body.action is None else body.action,
        )
    if body.home is not UNSET:
        if body.home and body.home not in state.nodes:
            raise Refused(Code.CONFLICT, f"node {body.home} is not a member", field="on_node")
        changed = replace(changed, home=body.home or UNSET)
    if body.tenant is not UNSET and body.tenant != vm.owner:
        state, changed = handover.moved(state, changed, body.tenant)
    if body.new_name:
        changed = _renamed(state, changed, body.new_name)
    return vm_table.put(state, changed), vm.uuid


def _new_user_data(vm: VmRecord, command: c.Command, given: Sealed | None) -> Sealed | UnsetType:
    if command.level < c.USER_DATA_LEVEL:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"cannot change on an existing VM: delete {vm.name} and create it again",
            field="spec.user_data",
        )
    return UNSET if given is None else given


def _disc(vm: VmRecord, body: c.ChangeVm) -> str | UnsetType:
    """The content of the CD-ROM drive; what is in it stays the same content."""
    return vm.cdrom_sha256 if body.spec.cdrom == vm.spec.cdrom else body.cdrom_sha256 or UNSET


def _renamed(state: ClusterState, vm: VmRecord, name: str) -> VmRecord:
    """The VM under a free name; its host name stays, as everything that the guest knows."""
    if (other := state.vm(name)) is not None:
        being = "is being deleted" if other.deleting else "exists"
        raise Refused(Code.ALREADY_EXISTS, f"VM {name} {being} already", field="new_name")
    return replace(vm, name=name, spec=replace(vm.spec, name=name))


def _fixed(field: Field, vm: VmRecord, command: c.Command, body: c.ChangeVm) -> bool:
    """Whether a field may not change by this command; the disk only with its new size."""
    if field.changes_from_level > command.level or (
        field.name == "disk_mib" and not body.disk_bytes
    ):
        return True
    return change_of(field, vm.spec, body.spec) is Change.NEVER


def _redefined(old: VmRecord, new: VmRecord, fields: Sequence[Field]) -> VmRecord:
    """The new record with the revisions that follow from the `fields` that differ in its spec."""
    if not any(redefines(field, old.spec, new.spec) for field in fields):
        return new
    reboot = any(change_of(field, old.spec, new.spec) is Change.REBOOT for field in fields)
    return replace(
        new,
        config_revision=old.config_revision + 1,
        reboot_revision=UNSET if reboot else old.needs_boot_of,
    )


def _on_platform(state: ClusterState, old: VmRecord, new: VmRecord, number: int) -> VmRecord:
    """The new record with that platform, which a guest gets at a start alone; 0 for none."""
    platform = number or UNSET
    platforms.check(state, platform)
    if platform == old.platform:
        return new
    revision = old.config_revision + 1
    return replace(new, platform=platform, config_revision=revision, reboot_revision=UNSET)


def _orders(body: c.ChangeVm) -> int:
    """A restart is two orders: off, then on."""
    return 2 if body.action is PowerAction.RESTART else 1


def delete(state: ClusterState, command: c.Command, body: c.DeleteVm) -> Step:
    """Order removal; repeating the order changes how it stops the guest, nothing else."""
    vm = permits.known(state, body.uuid)
    if body.expect_revision not in {0, vm.revision}:
        raise Refused(Code.CONFLICT, f"VM {vm.name} changed meanwhile")
    clones.check_not_copied(state, vm)
    changed = replace(
        vm,
        deleting=True,
        stop_force=body.stop_force,
        stop_timeout_seconds=body.stop_timeout_seconds,
        revision=vm.revision + 1,
    )
    return vm_table.put(state, changed), vm.uuid


def remove(state: ClusterState, command: c.Command, body: c.RemoveVm) -> Step:
    """Forget a VM that its node has removed."""
    vm = permits.known(state, body.uuid)
    if not vm.deleting:
        raise Refused(Code.FAILED_PRECONDITION, f"VM {vm.name} is not being deleted")
    return vm_table.remove(clones.with_copies(state, vm, deleting=True), vm), vm.uuid


def report(state: ClusterState, command: c.Command, body: c.ReportVm) -> Step:
    """Take over what the owning node sees, if the transition is legal."""
    vm = permits.known(state, body.uuid)
    if not may_follow(vm.report.state, body.report.state):
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} cannot go from {vm.report.state} to {body.report.state}",
        )
    if body.report.power_generation > vm.power_generation:
        raise Refused(Code.INVALID_ARGUMENT, "reports a power order that was never given")
    return vm_table.put(state, replace(vm, report=body.report)), vm.uuid


def seal(state: ClusterState, command: c.Command, body: c.SealVm) -> Step:
    """Take over the sealed form of user-data; what the guest sees stays the same."""
    vm = permits.known(state, body.uuid)
    if not vm.spec.user_data:
        raise Refused(Code.FAILED_PRECONDITION, f"VM {vm.name} holds no secret in the clear")
    sealed = replace(vm, spec=replace(vm.spec, user_data=""), sealed_user_data=body.user_data)
    return vm_table.put(state, sealed), vm.uuid


def note_guest_access(state: ClusterState, command: c.Command, body: c.NoteGuestAccess) -> Step:
    """Nothing but a place in the log: the VM must be there, and its node says it."""
    vm = _living(state, body.uuid)
    return state, vm.uuid


def _living(state: ClusterState, uuid: str) -> VmRecord:
    vm = permits.known(state, uuid)
    if vm.deleting:
        raise Refused(Code.FAILED_PRECONDITION, f"VM {vm.name} is being deleted")
    return vm
