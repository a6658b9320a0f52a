"""Finds the schedules whose backups or drills have stopped without a failure. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC

from blixard.model.drill import DrillSchedule
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.schedule import ScheduleRecord
from blixard.scheduler.backup.overdue_drills import overdue_drills
from blixard.services.problems.facts import Facts


def empty_schedules(facts: Facts) -> Iterator[Problem]:
    """Report each schedule that selects no VM. A missing named VM is a failing backup instead."""
    for name, schedule in facts.state.schedules.items():
        spec = schedule.spec
        if spec.paused or spec.vms or any(map(schedule.covers, facts.state.visible_vms())):
            continue
        labels = ",".join(sorted(map("=".join, spec.labels.items())))
        scope = f" in tenant {schedule.tenant}" if schedule.tenant else ""
        repair = "correct the labels of the schedule or of the VMs" if labels else "create a VM"
        yield Problem(
            kind=ProblemKind.SCHEDULE_EMPTY,
            subject=f"schedule/{name}",
            # A schedule for all VMs cannot miss any VM, so nothing is at risk.
            severity=Severity.WARNING if labels else Severity.INFO,
            summary=f"schedule {name} selects no VM, and takes no backups",
            detail=f"there is no VM{scope}" + (f" with the labels {labels}" if labels else ""),
            remedy=f"{repair}. If the schedule is not needed now, run "
            f"'blixard vm backup schedule set {name} --pause'",
            tenant=schedule.tenant,
        )


def missed_drills(facts: Facts) -> Iterator[Problem]:
    """Report each VM with an overdue drill once, although several schedules may drill the VM."""
    overdue: dict[str, tuple[ScheduleRecord, str]] = {}
    for _, schedule in sorted(facts.state.schedules.items()):
        zone = facts.time_zones.get(schedule.spec.time_zone, UTC)
        for uuid, reason in overdue_drills(facts.state, schedule, facts.now_ms, zone).items():
            overdue.setdefault(uuid, (schedule, reason))
    for uuid, (schedule, reason) in overdue.items():
        vm = facts.state.vms[uuid]
        yield Problem(
            kind=ProblemKind.DRILL_OVERDUE,
            subject=f"vm/{vm.name}",
            severity=Severity.WARNING,
            summary=f"the restore drill of VM {vm.name} is overdue",
            detail=f"schedule {schedule.name}: {reason}",
            remedy="remove the cause. Then wait for the next scheduled backup, or "
            + _drill_advice(schedule, vm.name),
            node=vm.node,
            tenant=vm.owner,
        )


def _drill_advice(schedule: ScheduleRecord, vm: str) -> str:
    drill = schedule.spec.drill
    if drill and drill == DrillSchedule(every_seconds=drill.every_seconds):
        return f"run 'blixard vm backup drill {vm} --store {schedule.spec.store}'"
    # A drill with other checks could fail, and would then mark a good backup as bad.
    return f"drill the VM with the checks in 'blixard vm backup schedule show {schedule.name}'"
