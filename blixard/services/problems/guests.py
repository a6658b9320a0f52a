"""Finds the VMs that keep crashing, violate a placement rule, or have lost their bridge. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.operation import MigrationWay
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.scheduler.migration.plan import choose_target
from blixard.scheduler.placement.filters import placement_violation
from blixard.scheduler.vm.update import effective_power
from blixard.services.problems.facts import PER_KIND_MAX, Facts
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.liveness import unreachable_since
from blixard.state.vm.crashes import STABLE_MS

CRASH_LOOP_STREAK = 3


def crash_loops(facts: Facts) -> Iterator[Problem]:
    """Report the guests that crash again soon after each restart."""
    for vm in facts.state.visible_vms():
        if (
            (crash := vm.crash)
            and crash.streak >= CRASH_LOOP_STREAK
            and crash.power_generation == vm.power_generation
            and facts.now_ms - crash.at_ms < STABLE_MS
            and _is_in_service(facts, vm)
        ):
            remedy = (
                f"look for the cause in 'blixard vm console {vm.name}', and in the "
                f"logs of QEMU and the kernel on {vm.node}"
            )
            detail = f"the guest has crashed {crash.streak} times in a row"
            yield _problem(vm, ProblemKind.VM_CRASH_LOOP, "keeps crashing", detail, remedy)


def violated_placements(facts: Facts) -> Iterator[Problem]:
    """Report the VMs on a node that a hard placement rule excludes."""
    count = 0
    for vm in facts.state.vms_sorted():
        rule = placement_violation(facts.state, vm)
        if rule and _is_in_service(facts, vm) and not _is_in_transit(facts, vm):
            count += 1
            remedy = (
                "change the rules, set any missing labels in a node's setting node.labels, or make "
                "room on a node that the rules allow: see docs/guides/placement.md"
            )
            # Planning considers every node, so only the problems that fit into a reply get a plan.
            if count <= PER_KIND_MAX and _can_migrate(facts, vm):
                remedy = f"run 'blixard vm migrate {vm.name}', or change the placement rules"
            predicate = f"violates a placement rule on node {vm.node}"
            yield _problem(vm, ProblemKind.PLACEMENT_VIOLATED, predicate, rule, remedy)


def disconnected_nics(facts: Facts) -> Iterator[Problem]:
    """Report the guests with a tap device that their node cannot attach to its bridge."""
    for node, observed in facts.observations.items():
        for vm in facts.state.vms_on(node) if observed.disconnected_guests else ():
            if (cause := observed.disconnected_guests.get(vm.uuid)) and _is_in_service(facts, vm):
                remedy = facts.privileged(
                    f"bring the bridge up on {node}, which then reconnects the guest. For a bridge "
                    "that Blixard creates, see docs/guides/networks.md"
                )
                kind = ProblemKind.VM_NIC_DISCONNECTED
                yield _problem(vm, kind, "is disconnected from a network", cause, remedy)


def _is_in_service(facts: Facts, vm: VmRecord) -> bool:
    return not (
        vm_activities.has_effect(vm, Effect.REMOVES_VM) or unreachable_since(facts.state, vm.node)
    )


def _is_in_transit(facts: Facts, vm: VmRecord) -> bool:
    """Return whether the VM, or another VM of its affinity groups, is migrating.

    A drain migrates a group's VMs one after another, and so separates them for a while.
    """
    state, groups = facts.state, set(vm.spec.placement.together)
    return vm_activities.has_effect(vm, Effect.RELOCATES) or any(
        other.owner == vm.owner and groups.intersection(other.spec.placement.together)
        for operation in (state.operations.values() if groups else ())
        if not operation.ended and (other := state.vms.get(operation.vm))
    )


def _can_migrate(facts: Facts, vm: VmRecord) -> bool:
    way = MigrationWay.OFFLINE if effective_power(vm) is Power.STOPPED else MigrationWay.LIVE
    return bool(choose_target(facts.state, vm, way).node)


def _problem(vm: VmRecord, kind: ProblemKind, predicate: str, detail: str, remedy: str) -> Problem:
    return Problem(
        kind=kind,
        subject=f"vm/{vm.name}",
        severity=Severity.CRITICAL if kind is ProblemKind.VM_NIC_DISCONNECTED else Severity.WARNING,
        summary=f"VM {vm.name} {predicate}",
        detail=detail,
        remedy=remedy,
        node=vm.node,
        tenant=vm.owner,
    )
