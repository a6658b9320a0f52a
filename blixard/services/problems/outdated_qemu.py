"""Finds the guests that an update of QEMU has not reached. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.vm.clones import OFF_STATES


def outdated_guests(facts: Facts) -> Iterator[Problem]:
    """Report each node with guests that started before its QEMU was replaced."""
    state = facts.state
    for node, health in state.health.items():
        vms = filter(None, map(state.vms.get, health.outdated_qemu or ()))
        names = [vm.name for vm in vms if vm.node == node and vm.report.state not in OFF_STATES]
        if not names:
            continue
        remedy = f"restart each VM, as in 'blixard vm restart {min(names)}'"
        if len(state.nodes) > 1:
            remedy = (
                "run the playbook blixard.core.rolling_migration. Or update QEMU on all hosts, and "
                f"migrate each VM, as in 'blixard vm migrate {min(names)}'"
            )
        yield Problem(
            kind=ProblemKind.QEMU_OUTDATED,
            subject=f"node/{node}",
            severity=Severity.WARNING,
            summary=f"guests on {node} still run in an outdated QEMU: {join_names(names)}",
            detail="QEMU was updated after they started, and a reboot inside a guest keeps the "
            "old process",
            remedy=remedy,
            node=node,
        )
