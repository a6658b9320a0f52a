"""Finds the VMs whose node cannot provide their host devices. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.vm import Power
from blixard.services.problems.facts import Facts
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.devices import inventory
from blixard.state.devices.allocation import allocate, missing_classes
from blixard.state.devices.requirements import shortage
from blixard.state.liveness import unreachable_since


def unavailable(facts: Facts) -> Iterator[Problem]:
    """Report each VM that cannot start for lack of a device, or whose guest has lost a device."""
    state = facts.state
    for vm in state.visible_vms():
        if not vm.spec.devices or unreachable_since(state, vm.node):
            continue
        if vm.clone_target or vm_activities.has_effect(vm, Effect.RELOCATES, Effect.REMOVES_VM):
            continue
        usable, assigned = inventory.usable_groups(state, vm.node), vm.devices_on(vm.node)
        present = [held for held in assigned if inventory.is_among(held.devices, usable)]
        if not (missing := missing_classes(vm, present)):
            continue
        if detail := shortage(state, vm, vm.node):
            found = allocate(state, vm, vm.node)
            kept = found if missing_classes(vm, found) else present
            flags = " ".join(f"--device={held.device_class}" for held in kept) or "--device="
            remedy = (
                f"provide the device on {vm.node}, migrate the VM offline, or do without the "
                f"device: run 'blixard vm update {vm.name} {flags}'"
            )
        elif vm.report.boot_revision:
            detail = "the guest gets another device of the class at its next start"
            remedy = f"run 'blixard vm restart {vm.name}'"
        else:
            continue
        yield Problem(
            kind=ProblemKind.VM_DEVICE_UNAVAILABLE,
            subject=f"vm/{vm.name}",
            severity=Severity.WARNING if vm.power is Power.STOPPED else Severity.CRITICAL,
            summary=f"VM {vm.name} lacks its device of class {missing[0]}",
            detail=detail,
            remedy=remedy,
            node=vm.node,
            tenant=vm.owner,
        )
