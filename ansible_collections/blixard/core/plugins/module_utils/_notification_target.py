# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages a notification target."""

from __future__ import annotations

import hashlib

from ansible_collections.blixard.core.plugins.module_utils._change import change_result, reset_warnings
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import header_map, password_text

SETTINGS = (
    *("name", "type", "min_severity", "ca_certificate", "format"),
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
        "password": password_text(params["password"]),
        "url": (params["url"] or "").strip(),
        "headers": _headers(params),
        "routing_key": (params["routing_key"] or "").strip(),
        "dry_run": check_mode,
    }
    reply = client.call("NotificationService/SetNotificationTarget", request)
    after = _diff_fields(reply["target"], "(new)" if reply["secrets_changed"] else "(stored)")
    warnings = reset_warnings(subject, _reset_options(params, before, after))
    return dict(change_result(subject, before, after, check_mode), target=reply["target"], warnings=warnings)


def _headers(params: dict) -> dict:
    secret, public = (header_map(option, params[option]) for option in ("headers", "public_headers"))
    for name in public:
        if name.lower() in map(str.lower, secret):
            raise ApiError("invalid_argument", "is also in headers: remove one of them", field=f"public_headers.{name}")
    return {**public, **secret}


def _reset_options(params: dict, before: dict | None, after: dict) -> list[str]:
    """Return the omitted options that lose their values."""
    if before is None or before["type"] != after["type"]:
        return []
    options = [option for option in SETTINGS if params[option] is None and before.get(option) != after.get(option)]
    lost_headers = sorted(set(before["header_names"]) - set(after["header_names"]))
    if lost_headers and params["headers"] is None:
        options.append(f"headers ({', '.join(lost_headers)})")
    return options


def _diff_fields(target: dict, secrets: str = "(stored)") -> dict:
    """Return the settings for a diff, with a hash in place of the long certificate."""
    certificate = target["spec"]["ca_certificate"]
    digest = certificate and "sha256:" + hashlib.sha256(certificate.encode()).hexdigest()[:16]
    fields = dict(target["spec"], ca_certificate=digest, destination=target["destination"])
    return dict(fields, header_names=target["header_names"], secrets=secrets)
