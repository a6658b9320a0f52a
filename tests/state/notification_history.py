"""The part of a recorded history with notification targets and their events."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.notification import Event, EventType, NotificationTargetSpec, TargetType
from blixard.model.problem import Problem, Severity
from blixard.model.replicated import notifications as n
from blixard.model.replicated.secret import Sealed
from tests.state.ha_history import Log

EVENT = Event(EventType.BACKUP_FAILED, "vm/a", Severity.WARNING, "the backup has failed")


def put_target(name: str, min_severity: Severity = Severity.INFO) -> n.PutNotificationTarget:
    spec = NotificationTargetSpec(name=name, type=TargetType.WEBHOOK, min_severity=min_severity)
    secrets = Sealed(key_id="k", wrapped_key=b"", box=b"", fingerprint="f")
    return n.PutNotificationTarget(n.TargetRecord(spec, secrets, "r", "https://example.com"))


def append_notification_commands(entries: list[bytes]) -> None:
    """Extend a history with each rule. A target remains, so that later failovers raise events."""
    log = Log(entries)
    problem = Problem(kind="node_unreachable", subject="node/a", summary="node a is unreachable")
    for body in (
        put_target("all"),
        put_target("pager", Severity.CRITICAL),
        n.NoteNotificationTest("all"),
        n.ReportEvent(EVENT),
        n.ReportEvent(EVENT),
        n.ReportProblems(appeared=(problem,)),
        n.ReportDelivery("all", "r", error="refused"),
        n.ReportDelivery("all", "r", last_number=log.state.notifications.last_number + 1),
        n.ReportProblems(cleared=(n.problem_key(problem),)),
        n.DropNotificationTarget("pager"),
    ):
        log.accept(body)
    log.refuse(replace(put_target("all"), before=None))
    log.refuse(replace(put_target("all"), before="outdated"))
    log.accept(replace(put_target("all"), before="r"))
