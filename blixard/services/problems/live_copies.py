"""Reports the live restores and live imports that are not advancing. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.vm import Power, VmState
from blixard.scheduler.replication.old_disk_return import return_after_cancellation
from blixard.services.problems.facts import Facts
from blixard.state.activities.messages import cancellation_condition
from blixard.state.liveness import unreachable_since


def stalled(facts: Facts) -> Iterator[Problem]:
    """Report each copy that has an error. The problem is critical while the guest has to wait."""
    for vm in facts.state.visible_vms():
        if not vm.live_copy or vm.deleting or unreachable_since(facts.state, vm.node):
            continue
        if (status := vm.live_copy.status).error:
            is_down = vm.power is Power.RUNNING and vm.state is not VmState.RUNNING
            # A replaced VM gets its own disks back, which are newer than any old disk.
            way_back = "" if vm.live_copy.replaced else return_after_cancellation(facts.state, vm)
            yield Problem(
                kind=ProblemKind.LIVE_COPY_STALLED,
                subject=f"vm/{vm.name}",
                severity=Severity.CRITICAL if is_down else Severity.WARNING,
                summary=f"the live {status.kind} of VM {vm.name} is not advancing",
                detail=status.error,
                remedy=f"remove the cause, and node {vm.node} then continues. If the source "
                f"is lost, 'blixard vm cancel-copy {vm.name} --dry-run' shows what giving up costs"
                + cancellation_condition(facts.state, vm)
                + (way_back and f". {facts.privileged(way_back)}"),
                node=vm.node,
                tenant=vm.owner,
            )
