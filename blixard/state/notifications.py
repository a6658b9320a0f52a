"""Rules for notification targets and for the queue of events.

A rule that records a failure calls `raise_event`, so that the failure and its event are committed
together. Without targets, `raise_event` changes nothing, which keeps older feature levels as they
are.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.notification import TARGETS_MAX, Event, EventType, is_at_least, problem_event
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated import commands as c
from blixard.model.replicated import notifications as n
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

RuleResult = tuple[ClusterState, str]

QUEUE_LENGTH_MAX = 1000
OUTAGE_KINDS = (ProblemKind.HA_VM_DOWN, ProblemKind.VM_DOWN, ProblemKind.VM_UNREACHABLE)
"""The problems that a failover ends."""


def put_target(
    state: ClusterState, command: c.Command, body: n.PutNotificationTarget
) -> RuleResult:
    """Store a target. New settings have no failures."""
    target, targets = body.target, state.notifications.targets
    old = targets.get(target.spec.name)
    if body.before is not UNSET and body.before != (old.revision if old else None):
        raise Refused(Code.CONFLICT, f"target {target.spec.name} was changed concurrently")
    if old is not None:
        target = replace(
            target, delivered_at_ms=old.delivered_at_ms, dropped_events=old.dropped_events
        )
    elif len(targets) >= TARGETS_MAX:
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"the limit of {TARGETS_MAX} notification targets is reached: delete a target first",
            field="spec.name",
        )
    return _with_target(state, target), target.spec.name


def drop_target(
    state: ClusterState, command: c.Command, body: n.DropNotificationTarget
) -> RuleResult:
    """Remove a target, if it exists, and its pending events."""
    old = state.notifications
    targets = {name: target for name, target in old.targets.items() if name != body.name}
    new = replace(
        old,
        targets=targets,
        queue=_without_target(old.queue, body.name, old.last_number),
        announced=old.announced if targets else (),
    )
    return replace(state, notifications=new), body.name


def audit_only(state: ClusterState, command: c.Command, body: n.NoteNotificationTest) -> RuleResult:
    """Change nothing. The command exists for its audit record."""
    return state, body.name


def report_event(state: ClusterState, command: c.Command, body: n.ReportEvent) -> RuleResult:
    """Queue an event that no rule raises."""
    return raise_event(state, body.event, unless_queued=True), ""


def report_problems(state: ClusterState, command: c.Command, body: n.ReportProblems) -> RuleResult:
    """Queue an event for each change that the targets do not know about yet."""
    if not state.notifications.targets:
        return state, ""
    announced = state.notifications.announced_by_key()
    for key in body.cleared:
        if (old := announced.pop(key, None)) is not None and not old.is_expected:
            state = raise_event(state, problem_event(old.problem, has_cleared=True))
    for problem in body.appeared:
        old, severity = announced.get(n.problem_key(problem)), problem.severity
        if old is not None and is_at_least(old.problem.severity, severity):
            severity = old.problem.severity
        else:
            state = raise_event(state, problem_event(problem))
        summary = problem.summary[: n.TEXT_LENGTH_MAX]
        stored = replace(problem, severity=severity, summary=summary, detail="", remedy="")
        announced[n.problem_key(problem)] = n.AnnouncedProblem(stored)
    return _with_announced(state, announced), ""


def report_delivery(state: ClusterState, command: c.Command, body: n.ReportDelivery) -> RuleResult:
    """Remove the delivered events from a target's queue, and count consecutive failures."""
    old = state.notifications
    if (target := old.targets.get(body.name)) is None:
        return state, body.name
    if body.last_number:
        queue = _without_target(old.queue, body.name, body.last_number)
        state = replace(state, notifications=replace(old, queue=queue))
        unreported = max(0, target.dropped_events - body.dropped_events)
        target = replace(target, delivered_at_ms=state.clock_ms, dropped_events=unreported)
    if body.revision == target.revision:
        failures = target.failures + 1 if body.error else 0
        target = replace(target, failures=failures, error=body.error[: n.TEXT_LENGTH_MAX])
    return _with_target(state, target), body.name


def raise_event(
    state: ClusterState,
    event: Event,
    covers: Iterable[n.ProblemKey] = (),
    *,
    unless_queued: bool = False,
) -> ClusterState:
    """Return the state in which the event waits for delivery. The event gets its ID and time.

    :param covers: the problems that have the same cause as the event. Such a problem gets no event
        of its own when it appears, unless the problem is more severe than the event.
    :param unless_queued: drop the event if an equal event still waits for all of its targets. A
        request that a client retries fails several times, and is one event.
    """
    if not state.notifications.targets:
        return state
    if covers := list(covers):
        expected = {
            (str(kind), subject): n.AnnouncedProblem(
                Problem(kind=str(kind), subject=subject, severity=event.severity), is_expected=True
            )
            for kind, subject in covers
        }
        state = _with_announced(state, expected | state.notifications.announced_by_key())
    if not (targets := _interested_targets(state, event)):
        return state
    old, number = state.notifications, state.notifications.last_number + 1
    event = _truncated(event)
    if unless_queued and any(
        queued.targets == targets and replace(queued.event, id="", at_ms=0) == event
        for queued in old.queue
    ):
        return state
    event = replace(event, id=str(number), at_ms=state.clock_ms)
    queue = (*old.queue, n.QueuedEvent(number, event, targets))
    state = replace(
        state, notifications=replace(old, queue=queue[-QUEUE_LENGTH_MAX:], last_number=number)
    )
    dropped = Counter(name for queued in queue[:-QUEUE_LENGTH_MAX] for name in queued.targets)
    for name, count in dropped.items():
        target = old.targets[name]
        state = _with_target(state, replace(target, dropped_events=target.dropped_events + count))
    return state


def backup_failed(vm: VmRecord, reason: str) -> Event:
    """Return the event for a failed backup of a VM."""
    return Event(
        type=EventType.BACKUP_FAILED,
        subject=f"vm/{vm.name}",
        severity=Severity.WARNING,
        summary=f"the backup of VM {vm.name} has failed",
        detail=reason,
        remedy="remove the cause, and repeat the backup",
        node=vm.node,
        tenant=vm.owner,
    )


def with_scheduled_backup_failure(
    state: ClusterState, vm: VmRecord, schedule: str, reason: str
) -> ClusterState:
    """Raise the event for a failed backup, in place of the event for the schedule's problem."""
    remedy = (
        f"remove the cause. 'blixard vm backup schedule show {schedule}' shows the next attempt"
    )
    event = replace(backup_failed(vm, reason), remedy=remedy)
    return raise_event(state, event, [(ProblemKind.BACKUP_FAILING, f"schedule/{schedule}")])


def with_failover(state: ClusterState, old: VmRecord) -> ClusterState:
    """Raise the event for a failover, in place of the event for the end of the VM's outage.

    :param old: the VM's record before the failover.
    """
    if not state.notifications.targets:
        return state
    subject, node = f"vm/{old.name}", state.vms[old.uuid].node
    announced = state.notifications.announced_by_key()
    for kind in OUTAGE_KINDS:
        announced.pop((kind, subject), None)
    event = Event(
        type=EventType.FAILOVER,
        subject=subject,
        severity=Severity.CRITICAL,
        summary=f"VM {old.name} has failed over from {old.node} to {node}",
        detail="the VM keeps its disks on shared pools"
        if old.location.is_shared
        else "the VM continues from its replica, without the writes that were not replicated",
        remedy=f"check the VM with 'blixard vm show {old.name}'",
        node=node,
        tenant=old.owner,
    )
    if old_disk := state.vms[old.uuid].returning_to:
        event = replace(
            event,
            summary=f"VM {old.name} has returned to old disk {old_disk} on {node}",
            detail=f"the VM continues without the later writes, which stay on {old.node}",
        )
    return raise_event(_with_announced(state, announced), event)


def put_audit_fields(
    before: ClusterState, command: c.Command, body: n.PutNotificationTarget
) -> tuple[str, ...]:
    """Return the audit fields: where messages go, and whether the secrets are new."""
    new, spec = body.target, body.target.spec
    old = before.notifications.targets.get(spec.name)
    has_new_secrets = old is None or old.secrets.fingerprint != new.secrets.fingerprint
    return (
        f"type={spec.type.value}",
        *((f"format={spec.format.value}",) if spec.format else ()),
        f"destination={new.destination}",
        *(f"recipient={address}" for address in spec.recipients),
        f"min_severity={spec.min_severity.value}",
        *(("secrets",) if has_new_secrets else ()),
    )


def _interested_targets(state: ClusterState, event: Event) -> tuple[str, ...]:
    return tuple(
        name
        for name, target in sorted(state.notifications.targets.items())
        if is_at_least(event.severity, target.spec.min_severity)
    )


def _truncated(event: Event) -> Event:
    limit = n.TEXT_LENGTH_MAX
    return replace(
        event,
        type=str(event.type),
        summary=event.summary[:limit],
        detail=event.detail[:limit],
        remedy=event.remedy[:limit],
    )


def _without_target(
    queue: Iterable[n.QueuedEvent], name: str, last_number: int
) -> tuple[n.QueuedEvent, ...]:
    """Return the queue in which no event up to `last_number` waits for the target `name`."""
    updated = (
        replace(queued, targets=tuple(other for other in queued.targets if other != name))
        if queued.number <= last_number
        else queued
        for queued in queue
    )
    return tuple(queued for queued in updated if queued.targets)


def _with_target(state: ClusterState, target: n.TargetRecord) -> ClusterState:
    targets = state.notifications.targets | {target.spec.name: target}
    return replace(state, notifications=replace(state.notifications, targets=targets))


def _with_announced(
    state: ClusterState, announced: dict[n.ProblemKey, n.AnnouncedProblem]
) -> ClusterState:
    records = tuple(announced[key] for key in sorted(announced))
    return replace(state, notifications=replace(state.notifications, announced=records))
