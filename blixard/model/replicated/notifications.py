"""The records and commands for notification targets and for the queue of events."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.notification import Event, NotificationTargetSpec
from blixard.model.problem import Problem
from blixard.model.replicated.secret import Sealed

TEXT_LENGTH_MAX = 1000
"""The number of characters to which the state truncates each text of an event."""

ProblemKey = tuple[str, str]
"""The kind and the subject of a problem."""


class TargetSecrets(Value, frozen=True):
    """The plaintext of `TargetRecord.secrets`, which is encrypted as JSON.

    :param password: the password for the mail server, or the routing key for PagerDuty.
    """

    password: str = ""
    url: str = ""
    headers: dict[str, str] = {}

    def __repr__(self) -> str:
        return "TargetSecrets()"


class TargetRecord(Value, frozen=True):
    """A notification target. See `NotificationTarget` for the fields that the API shows.

    :param revision: identifies the settings, so that a late failure of older settings is ignored.
    :param dropped_events: the events that a full queue has dropped since the last delivery.
    """

    spec: NotificationTargetSpec
    secrets: Sealed
    revision: str
    destination: str
    header_names: tuple[str, ...] = ()
    failures: int = 0
    error: str = ""
    delivered_at_ms: int = 0
    dropped_events: int = 0


class QueuedEvent(Value, frozen=True):
    """An event, and the names of the targets that have not received the event yet."""

    number: int
    event: Event
    targets: tuple[str, ...]


class AnnouncedProblem(Value, frozen=True):
    """A problem that the targets know about, with the highest severity that was announced.

    :param is_expected: an event has reported the cause of the problem, and the leader has not seen
        the problem itself yet. If the problem never appears, the record is removed silently.
    """

    problem: Problem
    is_expected: bool = False


class Notifications(Value, frozen=True):
    """The replicated state of notifications. Without targets, `queue` and `announced` are empty.

    :param queue: the events that wait for delivery, oldest first.
    :param last_number: the number of the newest event. Numbers are never reused.
    """

    targets: dict[str, TargetRecord] = {}
    queue: tuple[QueuedEvent, ...] = ()
    announced: tuple[AnnouncedProblem, ...] = ()
    last_number: int = 0

    def pending(self, target: str) -> list[QueuedEvent]:
        """Return the events that wait for delivery to a target, oldest first."""
        return [queued for queued in self.queue if target in queued.targets]

    def announced_by_key(self) -> dict[ProblemKey, AnnouncedProblem]:
        """Return the announced problems by kind and subject."""
        return {problem_key(record.problem): record for record in self.announced}


class PutNotificationTarget(Value, frozen=True, tag="put_notification_target"):
    """Creates a target or replaces its settings. Pending events stay in the queue."""

    target: TargetRecord
    before: str | UnsetType | None = UNSET  # if set, the revision that is stored; None: no target


class DropNotificationTarget(Value, frozen=True, tag="drop_notification_target"):
    """Removes a target and its pending events."""

    name: str


class NoteNotificationTest(Value, frozen=True, tag="note_notification_test"):
    """Records in the audit log that a test message is about to be sent."""

    name: str


class ReportEvent(Value, frozen=True, tag="report_event"):
    """Queues an event that no other command records."""

    event: Event


class ReportProblems(Value, frozen=True, tag="report_problems"):
    """Reports how the list of problems differs from the announced problems."""

    appeared: tuple[Problem, ...] = ()
    cleared: tuple[ProblemKey, ...] = ()


class ReportDelivery(Value, frozen=True, tag="report_delivery"):
    """Records the result of an attempt to send a message.

    Both `last_number` and `error` are set if a mail server has refused only some recipients.

    :param last_number: the number of the newest event that was delivered, or 0.
    :param dropped_events: the number of dropped events that the delivered message has mentioned.
    """

    name: str
    revision: str
    last_number: int = 0
    dropped_events: int = 0
    error: str = ""


def problem_key(problem: Problem) -> ProblemKey:
    """Return what identifies a problem for as long as it lasts."""
    return str(problem.kind), problem.subject


def secrets_of(target: str) -> str:
    """Return the context string that binds encrypted secrets to one target."""
    return f"notification-target/{target}/secrets"
