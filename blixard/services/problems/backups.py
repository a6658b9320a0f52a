"""Finds the problems of backup stores and backup schedules. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.schedule import RunState
from blixard.scheduler.backup.due import schedule_statuses
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names, join_reasons
from blixard.state.backup.coverage import all_schedules
from blixard.state.vm.live_copy import backups_in_use


def unusable_keys(facts: Facts) -> Iterator[Problem]:
    """Report each store that some nodes cannot open because of its key."""
    by_store: dict[str, dict[str, str]] = {}
    for node, observed in facts.observations.items():
        for store, error in observed.backup_key_errors.items():
            by_store.setdefault(store, {})[node] = error
    for store, errors in by_store.items():
        yield Problem(
            kind=ProblemKind.BACKUP_KEY_UNUSABLE,
            subject=f"store/{store}",
            severity=Severity.WARNING,
            summary=f"the key of store {store} is missing or wrong on {join_names(errors)}",
            detail=join_reasons(errors),
            remedy="install the key, and check it with "
            f"'blixard vm backup stores --node {min(errors)}'",
            node=min(errors) if len(errors) == 1 else "",
        )


def damaged(facts: Facts) -> Iterator[Problem]:
    """Report each store with damaged backups once, although several nodes may have the store."""
    worst: dict[str, tuple[int, str]] = {}
    for node, observed in facts.observations.items():
        for store, count in observed.damaged_backups.items():
            worst[store] = max(worst.get(store, (0, "")), (count, node))
    for store, (count, node) in worst.items():
        remedy = (
            f"list them with 'blixard vm backup list --store {store} --node {node}'. Back up their "
            "VMs with --full, and delete the backups that stay damaged"
        )
        if in_use := backups_in_use(facts.state, store):
            remedy += (
                f". A live restore is reading {join_names(in_use)}, and its VM cannot be backed up "
                "yet: if that backup is damaged, restore the damaged packs from a copy of the store"
            )
        yield Problem(
            kind=ProblemKind.BACKUP_DAMAGED,
            subject=f"store/{store}",
            severity=Severity.CRITICAL,
            summary=f"store {store} has damaged backups: {count}",
            remedy=remedy,
        )


def failing_schedules(facts: Facts) -> Iterator[Problem]:
    """Report each schedule with a failed or overdue backup, or with a VM that does not exist."""
    for name, schedule in facts.state.schedules.items():
        if schedule.spec.paused or facts.state.restore_pause:
            continue
        zone = facts.time_zones.get(schedule.spec.time_zone, UTC)
        # `failures` also covers a running retry, during which the problem must not clear.
        if reasons := {
            vm.name: vm.message or "the backup is overdue"
            for vm in schedule_statuses(facts.state, schedule, facts.now_ms, zone)
            if vm.overdue or vm.failures or vm.state is RunState.MISSING
        }:
            yield Problem(
                kind=ProblemKind.BACKUP_FAILING,
                subject=f"schedule/{name}",
                severity=Severity.WARNING,
                summary=f"backups of schedule {name} have failed or are overdue",
                detail=join_reasons(reasons),
                remedy=f"remove the cause. 'blixard vm backup schedule show {name}' shows the "
                "next attempt for each VM",
                tenant=schedule.tenant,
            )


def failing_hidden_schedules(facts: Facts) -> Iterator[Problem]:
    """Tell a tenant about its VMs that a schedule for all tenants fails to back up."""
    state, failing = facts.state, set[str]()
    for name, schedule in all_schedules(state).items():
        if name in state.schedules or schedule.spec.paused or state.restore_pause:
            continue
        zone = facts.time_zones.get(schedule.spec.time_zone, UTC)
        statuses = schedule_statuses(state, schedule, facts.now_ms, zone)
        failing.update(vm.name for vm in statuses if vm.overdue or vm.failures)
    for vm in filter(None, map(state.vm, failing)):
        # The run's message can name the schedule's author, or another tenant's backup.
        yield Problem(
            kind=ProblemKind.BACKUP_FAILING,
            subject=f"vm/{vm.name}",
            severity=Severity.WARNING,
            summary=f"scheduled backups of VM {vm.name} have failed or are overdue",
            remedy="if the tenant has reached its backup quota, delete backups that are no longer "
            "needed. Otherwise ask an administrator to check the schedule",
            tenant=vm.owner,
        )
