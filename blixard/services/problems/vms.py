"""Finds the problems of VMs, in one pass over the VMs that the caller may see. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from blixard.model.ha import HaMode, HaState, VmHa
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.services.problems import vm_remedies as remedies
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names, join_reasons
from blixard.services.views.ha import vm_ha
from blixard.services.views.replication import is_lagging, replication_status
from blixard.state.indexes.node_load import is_on
from blixard.state.liveness import unreachable_since
from blixard.state.pools.disks import node_blocker
from blixard.state.replication import detached_volumes
from blixard.state.vm.disk_damage import describe_damage, known_damage

_DISK_ERRORS = ("disk error", "I/O error", "no space left")
"""Parts of a paused guest's status. Other pauses, such as for a snapshot, end by themselves."""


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
    for vm in facts.state.visible_vms():
        is_reachable = not unreachable_since(facts.state, vm.node)
        if vm.deleting:
            if not is_reachable:
                yield _waiting_deletion(facts, vm)
            continue
        ha = vm_ha(vm, facts.state, facts.now_ms)
        if outage := _outage(facts, vm, ha):
            yield outage
        elif is_reachable:
            yield from _reduced_protection(facts, vm, ha)
            yield from _pending_restart(facts, vm)
        yield from _damage(facts, vm)
        yield from _detached_volumes(facts, vm)


def _problem(
    vm: VmRecord,
    kind: ProblemKind,
    severity: Severity,
    *,
    summary: str,
    detail: str = "",
    remedy: str,
) -> Problem:
    return Problem(
        kind=kind,
        subject=f"vm/{vm.name}",
        severity=severity,
        summary=summary,
        detail=detail,
        remedy=remedy,
        node=vm.node,
        tenant=vm.owner,
    )


def _outage(facts: Facts, vm: VmRecord, ha: VmHa | None) -> Problem | None:
    """Return the problem of a VM that should run, and is not known to run."""
    state, kind, detail = facts.state, ProblemKind.VM_DOWN, vm.report.message
    should_run = is_on(vm, state.operations)
    if ha and ha.state is HaState.FAILING_OVER and should_run:
        summary, detail = "is failing over", ha.message
        remedy = "wait for the failover: see 'blixard cluster ha status'"
    elif unreachable_since(state, vm.node):
        if not should_run and vm.state is not VmState.FAILED:
            return None
        kind, summary = ProblemKind.VM_UNREACHABLE, f"is on the unreachable node {vm.node}"
        detail, remedy = ha.message if ha else "", remedies.for_lost_host(facts, vm)
    elif summary := _local_outage(facts, vm):
        remedy = remedies.for_down_guest(facts, vm)
    else:
        return None
    return _problem(
        vm,
        ProblemKind.HA_VM_DOWN if ha else kind,
        Severity.CRITICAL,
        summary=f"VM {vm.name} {summary}",
        detail=detail,
        remedy=remedy,
    )


def _local_outage(facts: Facts, vm: VmRecord) -> str:
    if vm.state is VmState.FAILED:
        return "has failed"
    is_paused_by_host = vm.state is VmState.PAUSED and vm.power is Power.RUNNING
    if is_paused_by_host and any(error in vm.report.message for error in _DISK_ERRORS):
        return "is paused after a disk error"
    if vm.state is VmState.STARTING and node_blocker(facts.state, vm, vm.node):
        return "cannot start without its pool"
    return ""


def _reduced_protection(facts: Facts, vm: VmRecord, ha: VmHa | None) -> Iterator[Problem]:
    state = facts.state
    if vm.state is VmState.CREATING:
        return
    if is_lagging(vm, state, facts.now_ms):
        replication = replication_status(vm, state, facts.now_ms)
        lost = [found.node for found in vm.kept_standbys if unreachable_since(state, found.node)]
        yield _problem(
            vm,
            ProblemKind.REPLICATION_LAGGING,
            Severity.WARNING,
            summary=f"VM {vm.name} has too few current replicas",
            detail=replication.message if replication else "",
            remedy=facts.privileged(f"bring back {join_names(lost)}")
            if lost
            else "replication catches up by itself once the cause is gone: see "
            f"'blixard vm show {vm.name}'",
        )
    if ha and ha.state is HaState.UNPROTECTED and not state.ha_disarmed:
        yield _problem(
            vm,
            ProblemKind.HA_VM_UNPROTECTED,
            Severity.WARNING,
            summary=f"VM {vm.name} would not fail over automatically",
            detail=ha.message,
            remedy="protection resumes by itself once the cause is gone: see "
            "'blixard cluster ha status'",
        )


def _damage(facts: Facts, vm: VmRecord) -> Iterator[Problem]:
    if damage := known_damage(vm):
        yield _problem(
            vm,
            ProblemKind.VM_DISK_DAMAGED,
            Severity.CRITICAL,
            summary=f"VM {vm.name} has a damaged disk on {vm.node}",
            detail=describe_damage(damage),
            remedy=remedies.for_damaged_disk(facts, vm),
        )
    if errors := {found.node: found.error for found in vm.kept_standbys if found.is_damaged}:
        yield _problem(
            vm,
            ProblemKind.REPLICA_DAMAGED,
            Severity.WARNING,
            summary=f"VM {vm.name} has a damaged replica",
            detail=join_reasons(errors),
            remedy=facts.privileged(
                f"check the storage of {join_names(errors)}. Node {vm.node} sends a new replica"
            ),
        )


def _detached_volumes(facts: Facts, vm: VmRecord) -> Iterator[Problem]:
    for volume in detached_volumes.unresolved(facts.state, vm):
        problem = _problem(
            vm,
            ProblemKind.VOLUME_DETACHED,
            Severity.WARNING,
            summary=f"a failover detached volume {volume.name} from VM {vm.name}",
            detail=f"only node {volume.node} has the volume",
            remedy=remedies.for_detached_volume(facts, vm, volume),
        )
        yield replace(problem, subject=f"volume/{volume.name}", node=volume.node)


def _pending_restart(facts: Facts, vm: VmRecord) -> Iterator[Problem]:
    if vm.reboot_required:
        is_possible = vm.state is VmState.RUNNING and vm.node not in facts.state.cordons
        yield _problem(
            vm,
            ProblemKind.VM_RESTART_REQUIRED,
            Severity.INFO,
            summary=f"VM {vm.name} needs a restart to apply changes",
            remedy=f"run 'blixard vm restart {vm.name}'"
            if is_possible
            else "restart the VM once it runs on a node that is not cordoned",
        )


def _waiting_deletion(facts: Facts, vm: VmRecord) -> Problem:
    return _problem(
        vm,
        ProblemKind.VM_DELETION_WAITING,
        Severity.WARNING,
        summary=f"the deletion of VM {vm.name} is waiting for node {vm.node}",
        detail="the VM's name and volumes stay in use until then",
        remedy=remedies.for_lost_host(facts, vm),
    )
