"""Finds the problems of VMs, in one pass over the VMs that the caller may see. Pure.

`_classify` takes constant time for each VM. An explanation may plan a failover, which considers
every node, so only the problems that fit into a reply are explained.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import NamedTuple

from blixard.model.ha import HaMode, HaState
from blixard.model.pending_change import ChangeState
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.firmware_state import (
    describe_parts,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.durations import roughly
from blixard.model.vm import VmState
from blixard.scheduler import faults
from blixard.services.problems import vm_remedies as remedies
from blixard.services.problems.facts import PER_KIND_MAX, Facts
from blixard.services.problems.lost_disks import image_remedy, loss_remedy, unavailable_images
from blixard.services.problems.text import join_names, join_reasons
from blixard.services.views import pending_changes
from blixard.services.views.ha import vm_ha
from blixard.services.views.replication import is_lagging, replication_status
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.ha.waits import is_awaited
from blixard.state.indexes.node_load import is_on
from blixard.state.liveness import unreachable_since
from blixard.state.nodes.links import renews_through_peer
from blixard.state.vm import detached_volumes
from blixard.state.vm.disk_damage import describe_damage, known_damage
from blixard.state.vm.firmware_state import (
    lost_firmware,
)
from blixard.state.vm.lost_disks import lost_disks, needs_base_image
from blixard.state.vm.rollbacks import rolled_back_disks
from blixard.state.vm.verification import describe_verification, is_verifying


class _Explanation(NamedTuple):
    predicate: str
    """The rest of a sentence that begins with the VM's name."""
    detail: str = ""
    remedy: str = ""


def ha_disarmed(facts: Facts) -> Iterator[Problem]:
    """Report that automatic failover is off, although VMs ask for it."""
    state = facts.state
    if state.ha_disarmed and any(vm.spec.ha is HaMode.RESTART for vm in state.visible_vms()):
        yield Problem(
            kind=ProblemKind.HA_DISARMED,
            subject="cluster",
            severity=Severity.WARNING,
            summary="high availability is disarmed, so no VM fails over automatically",
            remedy=facts.privileged("run 'blixard cluster ha arm'"),
        )


def all_vms(facts: Facts) -> Iterator[Problem]:
    """Report the problems of each VM."""
    counts = Counter[ProblemKind]()
    for vm in facts.state.vms_sorted():
        for kind in _classify(facts, vm):
            counts[kind] += 1
            severity, explain = _KINDS[kind]
            explanation = (explain if counts[kind] <= PER_KIND_MAX else _unexplained)(facts, vm)
            yield Problem(
                kind=kind,
                subject=f"vm/{vm.name}",
                severity=severity,
                summary=f"VM {vm.name} {explanation.predicate}",
                detail=explanation.detail,
                remedy=explanation.remedy,
                node=vm.node,
                tenant=vm.owner,
            )
        for volume in detached_volumes.unresolved(facts.state, vm):
            yield Problem(
                kind=ProblemKind.VOLUME_DETACHED,
                subject=f"volume/{volume.name}",
                severity=Severity.WARNING,
                summary=(
                    f"{detached_volumes.cause(vm)} detached volume {volume.name} from VM {vm.name}"
                ),
                detail=f"only node {volume.node} has the volume",
                remedy=remedies.for_detached_volume(facts, vm, volume),
                node=volume.node,
                tenant=vm.owner,
            )


def _classify(facts: Facts, vm: VmRecord) -> Iterator[ProblemKind]:
    state, has_ha = facts.state, vm.spec.ha is HaMode.RESTART
    is_unreachable = unreachable_since(state, vm.node)
    if vm.drill:  # the drill reports the failures of its temporary VM
        return
    if vm.deleting:
        if is_unreachable:
            yield ProblemKind.VM_DELETION_WAITING
        return
    if renews_through_peer(state, vm.node):  # The guest runs, and the node's problem says why.
        return
    if is_unreachable:
        if is_on(vm, state.operations) or vm.state is VmState.FAILED:
            yield ProblemKind.HA_VM_DOWN if has_ha else ProblemKind.VM_UNREACHABLE
    elif _is_down(facts, vm):
        if not (lost_disks(vm) or rolled_back_disks(vm)):  # These have problems of their own.
            yield ProblemKind.HA_VM_DOWN if has_ha else ProblemKind.VM_DOWN
    elif vm.state is not VmState.CREATING and not (
        lost_disks(vm) or lost_firmware(vm) or rolled_back_disks(vm)
    ):
        yield from _classify_working(facts, vm)
    if rolled_back_disks(vm) and not lost_disks(vm):
        yield ProblemKind.VM_ROLLED_BACK
    elif known_damage(vm):
        is_lost = lost_disks(vm) or lost_firmware(vm)
        yield ProblemKind.VM_DISK_LOST if is_lost else ProblemKind.VM_DISK_DAMAGED
    elif not (is_unreachable or vm.live_copy) and unavailable_images(facts, vm):
        yield ProblemKind.VM_IMAGE_UNAVAILABLE
    if any(replica.is_damaged for replica in vm.kept_standbys):
        yield ProblemKind.REPLICA_DAMAGED


def _is_down(facts: Facts, vm: VmRecord) -> bool:
    state = facts.state
    if vm.state is VmState.FAILED or faults.has_disk_error(state, vm):
        return True
    is_failing_over = vm.current_attempt or vm_activities.has_effect(vm, Effect.FAILS_OVER)
    return bool(faults.vm_fault(state, vm) or (is_failing_over and faults.should_run(state, vm)))


def _classify_working(facts: Facts, vm: VmRecord) -> Iterator[ProblemKind]:
    if is_lagging(vm, facts.state, facts.now_ms):
        yield ProblemKind.REPLICATION_LAGGING
    # Each node disarms its VMs that could not fail over, so no failover has to be planned here.
    if vm.spec.ha is HaMode.RESTART and not (vm.is_armed or facts.state.ha_disarmed):
        yield ProblemKind.HA_VM_UNPROTECTED
    if _change_failures(facts, vm):
        yield ProblemKind.VM_CHANGE_FAILED
    if (logins := pending_changes.login_change(vm, facts.state)) and logins.is_failure:
        yield ProblemKind.VM_LOGINS_PENDING
    if vm.reboot_required:
        yield ProblemKind.VM_RESTART_REQUIRED


def _unexplained(facts: Facts, vm: VmRecord) -> _Explanation:
    return _Explanation("needs attention", remedy=f"see 'blixard vm show {vm.name}'")


def _outage(facts: Facts, vm: VmRecord) -> _Explanation:
    ha = vm_ha(vm, facts.state, facts.now_ms)
    wait = f"wait for the failover: see 'blixard vm show {vm.name}'"
    if ha and ha.wait_seconds and is_awaited(facts.state, facts.state.leases[vm.node]):
        predicate = f"waits {roughly(ha.wait_seconds)} more for node {vm.node} before it fails over"
        remedy = (
            f"start the host of {vm.node}. If that host will not return, run "
            "'blixard cluster ha end-wait'"
        )
        return _Explanation(predicate, ha.message, facts.privileged(remedy))
    if ha and ha.state is HaState.FAILING_OVER:
        return _Explanation("is failing over", ha.message, wait)
    if unreachable_since(facts.state, vm.node):
        predicate = f"is on the unreachable node {vm.node}"
        return _Explanation(predicate, ha.message if ha else "", remedies.for_lost_host(facts, vm))
    fault, has_failed = faults.vm_fault(facts.state, vm), vm.state is VmState.FAILED
    if vm.current_handover or (vm.recovering and not (fault or has_failed)):
        return _Explanation("is failing over", vm.report.message, wait)
    predicate = "has failed" if has_failed else f"cannot run on node {vm.node}"
    return _Explanation(predicate, fault or vm.report.message, remedies.for_down_guest(facts, vm))


def _lagging(facts: Facts, vm: VmRecord) -> _Explanation:
    replication = replication_status(vm, facts.state, facts.now_ms)
    detail = replication.message if replication else ""
    return _Explanation("has too few current replicas", detail, remedies.for_protection(facts, vm))


def _unprotected(facts: Facts, vm: VmRecord) -> _Explanation:
    ha = vm_ha(vm, facts.state, facts.now_ms)
    assert ha is not None, "the VM has high availability"
    return _Explanation(
        "would not fail over automatically",
        describe_verification(vm) if is_verifying(vm) else ha.message,
        remedies.for_protection(facts, vm),
    )


def _damaged_disk(facts: Facts, vm: VmRecord) -> _Explanation:
    return _Explanation(
        f"has a damaged disk on {vm.node}",
        describe_damage(known_damage(vm)),
        remedies.for_damaged_disk(facts, vm),
    )


def _lost_disk(facts: Facts, vm: VmRecord) -> _Explanation:
    detail = describe_damage(known_damage(vm))
    if not lost_disks(vm):
        predicate = f"has lost {describe_parts(lost_firmware(vm))} on {vm.node}"
        return _Explanation(predicate, detail, remedies.for_damaged_disk(facts, vm))
    return _Explanation(f"has lost a disk on {vm.node}", detail, loss_remedy(facts, vm))


def _rolled_back(facts: Facts, vm: VmRecord) -> _Explanation:
    return _Explanation(
        f"has older data on {vm.node} than its replica or backup",
        describe_damage(known_damage(vm)),
        remedies.for_rollback(facts, vm),
    )


def _unavailable_image(facts: Facts, vm: VmRecord) -> _Explanation:
    images = unavailable_images(facts, vm)
    can_start = images == [vm.image] and not needs_base_image(facts.state, vm)
    return _Explanation(
        f"needs image {join_names(images)}, which no reachable node has",
        "backups, clones and migrations need the image" if can_start else "the VM cannot start",
        image_remedy(facts, vm),
    )


def _damaged_replica(facts: Facts, vm: VmRecord) -> _Explanation:
    errors = {replica.node: replica.error for replica in vm.kept_standbys if replica.is_damaged}
    remedy = f"check the storage of {join_names(errors)}. Node {vm.node} sends a new replica"
    return _Explanation("has a damaged replica", join_reasons(errors), facts.privileged(remedy))


def _change_failures(facts: Facts, vm: VmRecord) -> list[str]:
    changes = pending_changes.all_changes(vm, facts.state)
    return [change.message for change in changes if change.state is ChangeState.FAILED]


def _failed_change(facts: Facts, vm: VmRecord) -> _Explanation:
    return _Explanation(
        "has a saved change that its node failed to apply",
        "; ".join(_change_failures(facts, vm)),
        "remove the cause and repeat the change, or restore the previous setting",
    )


def _pending_logins(facts: Facts, vm: VmRecord) -> _Explanation:
    change = pending_changes.login_change(vm, facts.state)
    assert change is not None, "the VM has pending logins"
    remedy = "install and start qemu-guest-agent in the guest, or restore the previous setting"
    if vm.state is not VmState.RUNNING:
        remedy = "start or resume the VM, or restore the previous setting"
    return _Explanation("still has its former SSH keys or password", change.message, remedy)


def _pending_restart(facts: Facts, vm: VmRecord) -> _Explanation:
    remedy = "restart the VM once it runs on a node that is not cordoned"
    if vm.state is VmState.RUNNING and vm.node not in facts.state.cordons:
        remedy = f"run 'blixard vm restart {vm.name}'"
    detail = pending_changes.restart_change(vm).message
    return _Explanation("needs a restart to apply changes", detail, remedy)


def _waiting_deletion(facts: Facts, vm: VmRecord) -> _Explanation:
    return _Explanation(
        f"is waiting for node {vm.node} to delete it",
        "the VM's name and volumes stay in use until then",
        remedies.for_lost_host(facts, vm),
    )


_KINDS: dict[ProblemKind, tuple[Severity, Callable[[Facts, VmRecord], _Explanation]]] = {
    ProblemKind.HA_VM_DOWN: (Severity.CRITICAL, _outage),
    ProblemKind.VM_DOWN: (Severity.CRITICAL, _outage),
    ProblemKind.VM_UNREACHABLE: (Severity.CRITICAL, _outage),
    ProblemKind.VM_DISK_LOST: (Severity.CRITICAL, _lost_disk),
    ProblemKind.VM_ROLLED_BACK: (Severity.CRITICAL, _rolled_back),
    ProblemKind.VM_IMAGE_UNAVAILABLE: (Severity.CRITICAL, _unavailable_image),
    ProblemKind.VM_DISK_DAMAGED: (Severity.CRITICAL, _damaged_disk),
    ProblemKind.REPLICA_DAMAGED: (Severity.WARNING, _damaged_replica),
    ProblemKind.REPLICATION_LAGGING: (Severity.WARNING, _lagging),
    ProblemKind.HA_VM_UNPROTECTED: (Severity.WARNING, _unprotected),
    ProblemKind.VM_DELETION_WAITING: (Severity.WARNING, _waiting_deletion),
    ProblemKind.VM_CHANGE_FAILED: (Severity.WARNING, _failed_change),
    ProblemKind.VM_LOGINS_PENDING: (Severity.WARNING, _pending_logins),
    ProblemKind.VM_RESTART_REQUIRED: (Severity.INFO, _pending_restart),
}
