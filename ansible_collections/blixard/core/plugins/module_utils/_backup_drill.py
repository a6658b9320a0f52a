# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Runs restore drills."""

from __future__ import annotations

import hashlib

from ansible_collections.blixard.core.plugins.module_utils._backup import IDLE_TIMEOUT_SECONDS
from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._operation import wait_for_success
from ansible_collections.blixard.core.plugins.module_utils._text import seconds

DRILL = "VmService/DrillVmBackup"


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Drill a backup unless it has passed the task's checks, and return the task result.

    :raises ApiError: if an option is invalid, an API call fails, or the drill does not pass.
    """
    request = dict(checks(params), **{option: params[option] or "" for option in ("name", "backup", "store", "node")})
    with map_error_fields({"timeout_seconds": "boot_timeout"}):
        try:
            backup = _select_backup(client, params)
            if backup is not None and not params["force"] and _has_passed(backup.get("drill"), request):
                msg = f"backup {backup['id']} of {params['name']} has already passed a drill"
                return {"changed": False, "drill": backup["drill"], "operation": None, "msg": msg}
            request.update(pool=params["pool"] or "", dry_run=check_mode)
            operation = client.call(DRILL, request, IDLE_TIMEOUT_SECONDS)["operation"]
        except ApiError as error:
            if not check_mode:
                raise
            return dict(error.check_mode_result(f"drill of {params['name']}"), drill=None, operation=None)
    subject = f"backup {operation['backup']} of {params['name']}"
    result = {"changed": True, "drill": None, "operation": operation, "diff": diff(subject, {}, {"drill": "new"})}
    if check_mode or not params["wait"]:
        return dict(result, msg=f"{subject} {'would be' if check_mode else 'is being'} drilled")
    try:
        operation = wait_for_success(client, operation, params["wait_timeout"])
    except ApiError as error:
        operation = error.partial["operation"]
        raise error.with_partial(dict(result, operation=operation, drill=operation["drill"]))
    return dict(result, operation=operation, drill=operation["drill"], msg=f"{subject} has passed its drill")


def checks(options: dict, prefix: str = "") -> dict:
    """Return the request fields for what a drill checks. `prefix` precedes an option's name in an error."""
    timeout = options["boot_timeout"]
    return {
        "console_text": options["console_text"] or "",
        "command": options["command"] or [],
        "timeout_seconds": seconds(prefix + "boot_timeout", timeout) if timeout else 0,
    }


def _has_passed(drill: dict | None, request: dict) -> bool:
    """Return whether a drill's result covers the request's checks. The API defines the digests of `passed_checks`."""
    if not drill or not drill["passed"] or 0 < request["timeout_seconds"] * 1000 < drill["boot_ms"]:
        return False
    texts = (("console_text", request["console_text"]), ("command", "\0".join(request["command"])))
    digests = {hashlib.sha256(f"{name}={text}".encode()).hexdigest()[:16] for name, text in texts if text}
    return digests.issubset(drill.get("passed_checks", ()))


def _select_backup(client: Client, params: dict) -> dict | None:
    """Return the backup that the drill would use, or None if only the cluster can tell."""
    listing = client.call("VmService/ListVmBackups", {key: params[key] or "" for key in ("name", "store", "node")})
    wanted = params["backup"] or listing["default_backup"]
    return next((backup for backup in listing["backups"] if backup["id"] == wanted), None)
