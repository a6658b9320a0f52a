"""Declares the RPCs for notification targets."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.services.base.rpc import Rpc
from blixard.services.notifications import service
from blixard.services.validation import notifications as checks
from blixard.services.validation.fields import NAME, NODE

RPCS = (
    Rpc(
        r.SetNotificationTargetRequest,
        service.set_notification_target,
        checks.SET_REQUEST_RULES,
        check=checks.check_set_request,
    ),
    Rpc(r.DeleteNotificationTargetRequest, service.delete_notification_target, NAME),
    Rpc(r.ListNotificationTargetsRequest, service.list_notification_targets),
    Rpc(r.SendTestNotificationRequest, service.send_test_notification, {**NAME, **NODE}),
)
