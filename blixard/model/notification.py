"""Notification targets, and the events that the cluster sends to them."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.problem import Problem, Severity

TARGETS_MAX = 16


class TargetType(StrEnum):
    """How messages reach a notification target."""

    MAIL = "mail"
    WEBHOOK = "webhook"


class WebhookFormat(StrEnum):
    """The service whose requests a webhook gets. JSON is Blixard's own format."""

    JSON = "json"
    SLACK = "slack"
    DISCORD = "discord"
    TEAMS = "teams"
    NTFY = "ntfy"
    GOTIFY = "gotify"
    PAGERDUTY = "pagerduty"


class SmtpSecurity(StrEnum):
    """How the connection to a mail server is encrypted."""

    STARTTLS = "starttls"  # required: a server that does not offer STARTTLS gets no message
    TLS = "tls"
    NONE = "none"


SMTP_PORTS = {SmtpSecurity.STARTTLS: 587, SmtpSecurity.TLS: 465, SmtpSecurity.NONE: 25}


class NotificationTargetSpec(Value, frozen=True):
    """The settings of a notification target, without its secrets.

    :param min_severity: the target gets no events that are less severe.
    :param ca_certificate: the certificates (PEM) to trust instead of the system's CAs.
    :param smtp_port: 0 selects the usual port for `smtp_security`.
    :param format: the format of a webhook. The default, JSON, is stored as UNSET.
    """

    name: str = ""
    type: TargetType = TargetType.MAIL
    min_severity: Severity = Severity.INFO
    ca_certificate: str = ""
    smtp_host: str = ""
    smtp_port: int = 0
    smtp_security: SmtpSecurity = SmtpSecurity.STARTTLS
    username: str = ""
    sender: str = ""
    recipients: tuple[str, ...] = ()
    format: WebhookFormat | UnsetType = UNSET

    @property
    def webhook_format(self) -> WebhookFormat:
        """`format`, or its default."""
        return self.format or WebhookFormat.JSON


class NotificationTarget(Value, frozen=True):
    """A notification target and the state of its deliveries. Secrets are never returned.

    :param destination: the mail server, or the scheme, host and port of the webhook's URL.
    :param pending_events: the number of events that wait for delivery.
    :param failures: the number of consecutive deliveries that have failed.
    :param error: why the newest delivery failed; '' after a success.
    """

    spec: NotificationTargetSpec = NotificationTargetSpec()
    destination: str = ""
    header_names: tuple[str, ...] = ()
    pending_events: int = 0
    failures: int = 0
    error: str = ""
    delivered_at_ms: int = 0
    revision: int = 0


class EventType(StrEnum):
    """The known values of `Event.type`."""

    PROBLEM = "problem"  # a problem has appeared, or has become more severe
    PROBLEM_CLEARED = "problem_cleared"
    FAILOVER = "failover"
    BACKUP_FAILED = "backup_failed"
    DRILL_FAILED = "drill_failed"
    TEST = "test"
    REJECTED = "rejected"  # takes the place of an event that the target keeps refusing


class Event(Value, frozen=True):
    """Something that a notification reports. The other fields are those of a `Problem`.

    :param type: an `EventType`. The type is a string, because a later version may add values.
    :param id: unique in the cluster, and the same in each attempt to deliver the event.
    :param kind: the kind of the problem; '' for other types of events.
    """

    type: str
    subject: str
    severity: Severity
    summary: str
    id: str = ""
    at_ms: int = 0
    kind: str = ""
    detail: str = ""
    remedy: str = ""
    node: str = ""
    tenant: str = ""


def problem_event(problem: Problem, *, has_cleared: bool = False) -> Event:
    """Return the event for a problem that has appeared or cleared."""
    return Event(
        type=EventType.PROBLEM_CLEARED if has_cleared else EventType.PROBLEM,
        kind=problem.kind,
        subject=problem.subject,
        severity=problem.severity,
        summary=problem.summary,
        detail="" if has_cleared else problem.detail,
        remedy="" if has_cleared else problem.remedy,
        node=problem.node,
        tenant=problem.tenant,
    )


def is_at_least(severity: Severity, threshold: Severity) -> bool:
    """Return whether `severity` is as urgent as `threshold`, or more urgent."""
    order = list(Severity)
    return order.index(severity) <= order.index(threshold)
