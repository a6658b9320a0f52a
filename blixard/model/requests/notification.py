"""Requests and replies of NotificationService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.notification import NotificationTarget, NotificationTargetSpec


class SetNotificationTargetRequest(Value, frozen=True):
    """Creates a target, or replaces all of its settings.

    An empty `password` keeps the stored password, and an empty `url` keeps the stored URL,
    headers and routing key. That is allowed only if the settings of the connection stay the same.
    """

    spec: NotificationTargetSpec = NotificationTargetSpec()
    password: str = ""
    url: str = ""
    headers: dict[str, str] = {}
    dry_run: bool = False
    routing_key: str = ""
    create_only: bool = False
    expect_revision: int = 0

    def __repr__(self) -> str:
        return f"SetNotificationTargetRequest(spec={self.spec!r})"


class DeleteNotificationTargetRequest(Value, frozen=True):
    name: str = ""
    dry_run: bool = False


class NotificationTargetReply(Value, frozen=True):
    """The target after the call; None after a deletion."""

    target: NotificationTarget | None = None
    changed: bool = False
    secrets_changed: bool = False


class ListNotificationTargetsRequest(Value, frozen=True):
    pass


class ListNotificationTargetsReply(Value, frozen=True):
    targets: tuple[NotificationTarget, ...] = ()


class SendTestNotificationRequest(Value, frozen=True):
    """`node` sends the message. An empty `node` selects the node that receives the call."""

    name: str = ""
    node: str = ""


class SendTestNotificationReply(Value, frozen=True):
    """The target has accepted the message from `node`."""

    node: str = ""
