# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages a notification target."""

from __future__ import annotations

import hashlib

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client

SETTINGS = (
    *("name", "type", "min_severity", "ca_certificate"),
    *("smtp_host", "smtp_port", "smtp_security", "username", "sender", "recipients"),
)


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the requested target and return the task result.

    :raises ApiError: if an API call fails.
    """
    name = params["name"]
    subject = f"notification target {name}"
    targets = client.call("NotificationService/ListNotificationTargets", {})["targets"]
    old = next((target for target in targets if target["spec"]["name"] == name), None)
    before = old and _diff_fields(old)
    if params["state"] == "absent":
        if old:
            client.call("NotificationService/DeleteNotificationTarget", {"name": name, "dry_run": check_mode})
        return dict(change_result(subject, before, None, check_mode), target=None)
    request = {
        "spec": {key: params[key] for key in SETTINGS if params[key] is not None},
        "password": params["password"] or "",
        "url": (params["url"] or "").strip(),
        "headers": {header: str(value) for header, value in (params["headers"] or {}).items()},
        "dry_run": check_mode,
    }
    reply = client.call("NotificationService/SetNotificationTarget", request)
    after = _diff_fields(reply["target"], "(new)" if reply["secrets_changed"] else "(stored)")
    return dict(change_result(subject, before, after, check_mode), target=reply["target"])


def _diff_fields(target: dict, secrets: str = "(stored)") -> dict:
    """Return the settings for a diff, with a hash in place of the long certificate."""
    certificate = target["spec"]["ca_certificate"]
    digest = certificate and "sha256:" + hashlib.sha256(certificate.encode()).hexdigest()[:16]
    fields = dict(target["spec"], ca_certificate=digest, destination=target["destination"])
    return dict(fields, header_names=target["header_names"], secrets=secrets)
