"""Client methods that manage notification targets."""

from __future__ import annotations

from collections.abc import Mapping

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.notification import NotificationTarget, NotificationTargetSpec

_TEST_TIMEOUT_SECONDS = 60.0
"""Exceeds the daemon's time limit for a delivery, so that the daemon can name the cause."""


class NotificationCalls(Calls):
    """AsyncClient's methods for the mail addresses and webhooks that receive notifications."""

    async def set_notification_target(
        self,
        spec: NotificationTargetSpec,
        *,
        password: str = "",
        url: str = "",
        headers: Mapping[str, str] | None = None,
        routing_key: str = "",
        dry_run: bool = False,
        create_only: bool = False,
        expect_revision: int = 0,
    ) -> r.NotificationTargetReply:
        """Create a notification target, or replace all of its settings.

        Omitted secrets are kept if the settings of the connection stay the same.

        :param create_only: fail with ALREADY_EXISTS if the target exists.
        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        """
        request = r.SetNotificationTargetRequest(
            spec=spec,
            password=password,
            url=url,
            headers=dict(headers or {}),
            dry_run=dry_run,
            routing_key=routing_key,
            create_only=create_only,
            expect_revision=expect_revision,
        )
        return await self._unary(request, r.NotificationTargetReply)

    async def notification_targets(self) -> tuple[NotificationTarget, ...]:
        """Return the notification targets and the state of their deliveries."""
        request = r.ListNotificationTargetsRequest()
        return (await self._unary(request, r.ListNotificationTargetsReply)).targets

    async def send_test_notification(self, name: str, *, node: str = "") -> str:
        """Send a test message to a target, and return the node that has sent the message."""
        request = r.SendTestNotificationRequest(name=name, node=node)
        reply = await self._unary(
            request, r.SendTestNotificationReply, timeout_seconds=_TEST_TIMEOUT_SECONDS
        )
        return reply.node

    async def delete_notification_target(self, name: str) -> bool:
        """Remove a notification target, and return whether it existed."""
        request = r.DeleteNotificationTargetRequest(name=name)
        return (await self._unary(request, r.NotificationTargetReply)).changed
