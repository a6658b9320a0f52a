"""The rules by which a VM goes to the node that has its copy, and the permit with it.

Nobody has seen the guest leave, as the source of a move does. So it takes the word of a person that
the old host is off, or of that host that the guest is off and cannot start.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.operation import OperationState
from blixard.model.record import VmRecord, VmReport
from blixard.model.standby import StandbyRecord
from blixard.model.vm import DiskSpec, Power, VmState
from blixard.model.vm_recovery import FinishRecovery, RecoverVm, RecoveryRecord
from blixard.state import (
    addresses,
    affinity,
    capacity,
    loads,
    old_disks,
    operations,
    permits,
    standbys,
    vm_table,
)
from blixard.state.cluster import ClusterState
from blixard.state.cordons import why_cordoned
from blixard.state.outcome import Refused
from blixard.state.silence import why_unknown

Step = tuple[ClusterState, str]


def recover(state: ClusterState, command: c.Command, body: RecoverVm) -> Step:
    """Give a VM to the holder of its copy, if it is still as it was when that was decided."""
    vm = permits.known(state, body.uuid)
    if vm.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} changed meanwhile")
    if body.host_is_off and not why_unknown(state, vm.node):
        raise Refused(Code.CONFLICT, f"node {vm.node} answers")
    if reason := why_not_recovered(state, vm, host_is_off=body.host_is_off):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")
    copy = vm.standby_on(body.node)
    if copy is None or not copy.is_whole or copy.node == vm.node:
        raise Refused(Code.CONFLICT, f"node {body.node} has no whole copy of VM {vm.name}")
    overrides_cordon = body.forced and command.level >= c.INTEGRITY_LEVEL
    cordoned = "" if overrides_cordon else why_cordoned(state, body.node)
    if reason := why_unknown(state, body.node) or cordoned:
        raise Refused(Code.FAILED_PRECONDITION, reason, field="node")
    state = _with_recovered(state, vm, copy, power_there(vm, stays_off=body.stays_off is True))
    if not body.forced:
        affinity.check(state, command, vm, copy.node)
    lacking = capacity.why_no_memory(state, copy.node, state.vms[vm.uuid])
    if lacking and state.placement_rules.enforced:
        raise Refused(Code.RESOURCE_EXHAUSTED, lacking, field="node")
    return state, vm.uuid


def why_not_recovered(state: ClusterState, vm: VmRecord, *, host_is_off: bool) -> str:
    """Why a VM cannot start from any copy as things are; '' where it can."""
    if vm.deleting:
        return f"VM {vm.name} is being deleted"
    if vm.moving is not UNSET and not host_is_off:
        return permits.why_busy(state, vm)
    return why_resolve_instead(state, vm)


def why_resolve_instead(state: ClusterState, vm: VmRecord) -> str:
    """That the VM of a dead host is complete on the target of a migration; '' if it is not."""
    if vm.moving is UNSET:
        return ""
    one = state.operations[vm.moving]
    if one.arrived is True and one.source == vm.node and not why_unknown(state, one.target):
        return (
            f"node {one.target} has VM {vm.name} whole, from a move that it waits to finish: "
            f"blixard operation resolve {one.id} --host-is-off lets it go on, and loses nothing"
        )
    return ""


def power_there(vm: VmRecord, *, stays_off: bool = False) -> Power:
    """The desired state after a failover. A paused guest boots, because its memory is lost."""
    return Power.STOPPED if stays_off or vm.power is Power.STOPPED else Power.RUNNING


def has_shut_itself_down(state: ClusterState, vm: VmRecord) -> bool:
    """Whether a guest is stopped although its last power order, which is complete, was to run.

    A failed VM does not count: the usual cause is the lost disk that a failover replaces.
    """
    stopped = vm.report.state is VmState.STOPPED and not loads.is_on(vm, state.operations)
    return stopped and vm.power is not Power.STOPPED


def newest(state: ClusterState, vm: VmRecord) -> list[StandbyRecord]:
    """The whole copies of a VM, the newest first; those on nodes that do not answer come last."""
    return sorted(
        (one for one in vm.kept_standbys if one.is_whole and one.node != vm.node),
        key=lambda one: (bool(why_unknown(state, one.node)), -one.taken_at_ms, one.node),
    )


def saved_from(state: ClusterState, node: str) -> ClusterState:
    """The state in which each VM of a node that is gone is where its newest copy is.

    They are off there: whoever removes a node has not said that its host is.
    """
    for vm in sorted(state.vms_on(node), key=lambda vm: vm.uuid):
        if outlives_node(vm):
            state = _with_recovered(state, vm, newest(state, vm)[0], Power.STOPPED)
    return state


def outlives_node(vm: VmRecord) -> bool:
    """Whether a VM stays when its node is removed."""
    return not vm.deleting and vm.has_copy


def as_recovered(state: ClusterState, vm: VmRecord, copy: StandbyRecord, power: Power) -> VmRecord:
    """The VM's record on the node that has this copy, with what is in it and what is at hand."""
    spec = replace(vm.spec, disks=_replicated_disks(state, vm, copy))
    cdrom, drivers = vm.cdrom_sha256, vm.drivers_sha256
    if cdrom is not UNSET and not is_at_hand(state, cdrom, vm.node):
        spec, cdrom = replace(spec, cdrom=""), UNSET
    if drivers is not UNSET and not is_at_hand(state, drivers, vm.node):
        spec, drivers = replace(spec, drivers=""), UNSET
    epoch = vm.permit_epoch + 1
    return replace(
        standbys.without(vm, vm.node),  # that of an earlier recovery, which did not get through
        spec=spec,
        cdrom_sha256=cdrom,
        drivers_sha256=drivers,
        node=copy.node,
        epoch=epoch,
        recovery=RecoveryRecord(
            source=vm.node, epoch=epoch, at_ms=state.clock_ms, copy_at_ms=copy.taken_at_ms
        ),
        power=power,
        power_generation=vm.power_generation + 1,
        revision=vm.revision + 1,
        config_revision=vm.config_revision + 1,
        report=VmReport(message="its copy becomes its disk", power_generation=vm.power_generation),
        reboot_revision=UNSET,
        action=UNSET,
        snapshots=UNSET,
        revert=UNSET,
        detaching=UNSET,
        moving=UNSET,
    )


def _replicated_disks(
    state: ClusterState, vm: VmRecord, replica: StandbyRecord
) -> tuple[DiskSpec, ...]:
    """The VM's volumes that are in the replica."""
    disks = vm.spec.disks
    return tuple(disk for disk in disks if state.volumes[disk.volume].uuid in replica.volumes)


def is_at_hand(state: ClusterState, sha256: str, lost: str) -> bool:
    """Whether a content is whole on some other node that answers."""
    nodes = {node for image in state.images_of_content(sha256) for node in image.sources}
    return any(node != lost and not why_unknown(state, node) for node in nodes)


def _with_recovered(
    state: ClusterState, vm: VmRecord, copy: StandbyRecord, power: Power
) -> ClusterState:
    """The one rule by which a VM, the volumes in its copy and the permit go to the copy's node."""
    names = [disk.volume for disk in _replicated_disks(state, vm, copy)]
    state = fenced(state, vm, names, f"VM {vm.name} was recovered from its copy")
    new = as_recovered(state, state.vms[vm.uuid], copy, power)
    return vm_table.put(_with_volumes(state, names, copy.node), addresses.arrived(state, new))


def fenced(state: ClusterState, vm: VmRecord, volumes: Sequence[str], why: str) -> ClusterState:
    """The state in which the VM's node must stop the guest and keep its disks as old disks.

    The caller gives the VM to another node, with the next epoch of the run permit.

    :param volumes: the names of the volumes that the VM gets on its new node.
    :param why: the message of a migration that fails by this.
    """
    keepers = [vm.node]
    if vm.moving is not UNSET:
        one = state.operations[vm.moving]
        # The other end of a move may have the disks whole, and newer than any copy.
        if one.state is OperationState.COMPLETING:
            keepers.append(one.source)
        elif one.arrived is True:
            keepers.append(one.target)
        state = operations.given_up(state, one, why)
    vm = state.vms[vm.uuid]
    for node in keepers:
        state = old_disks.left(operations.not_to_be_tidied(state, vm.uuid, node), vm, node, volumes)
    return state


def _with_volumes(state: ClusterState, names: Sequence[str], node: str) -> ClusterState:
    """The state in which these volumes are a node's to look at."""
    volumes = state.volumes
    for name in names:
        old = volumes[name]
        volumes = volumes.insert(name, replace(old, node=node, revision=old.revision + 1))
    return replace(state, volumes=volumes)


def finish(state: ClusterState, command: c.Command, body: FinishRecovery) -> Step:
    """Take note that a VM has its disks; its guest may start."""
    vm = permits.known(state, body.uuid)
    if vm.recovery is UNSET or not vm.recovering or body.epoch != vm.permit_epoch:
        raise Refused(Code.CONFLICT, f"VM {vm.name} does not wait for that copy")
    done = replace(vm.recovery, copy_at_ms=body.copy_at_ms)
    state = _with_volumes(state, [disk.volume for disk in vm.spec.disks], vm.node)
    new = replace(standbys.without(vm, vm.node), recovery=done, revision=vm.revision + 1)
    return vm_table.put(state, new), vm.uuid


def awaits_copy(state: ClusterState, node: str, volume: str) -> bool:
    """Whether a volume of a node gets its file from the copy of a VM."""
    waiting = (vm for vm in state.vms_on(node) if vm.recovering)
    return any(disk.volume == volume for vm in waiting for disk in vm.spec.disks)


def details(before: ClusterState, command: c.Command, body: RecoverVm) -> tuple[str, ...]:
    """For the audit log: where from and where to, on whose word, and how old the copy was."""
    vm = before.vms.get(body.uuid)
    if vm is None:
        return (f"to={body.node}",)
    copy = vm.standby_on(body.node)
    return (
        f"from={vm.node}",
        f"to={body.node}",
        f"host_is_off={vm.node}" if body.host_is_off else "disk_lost",
        *(() if copy is None else (_copy_of(copy.taken_at_ms),)),
        *(("forced",) if body.forced else ()),
    )


def finished(before: ClusterState, command: c.Command, body: FinishRecovery) -> tuple[str, ...]:
    """For the audit log: which copy it really was."""
    return (_copy_of(body.copy_at_ms),)


def _copy_of(at_ms: int) -> str:
    return f"copy_of={datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
