# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Sets and deletes backup schedules, and applies their retention rules."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._backup import IDLE_TIMEOUT_SECONDS, format_backups
from ansible_collections.blixard.core.plugins.module_utils._backup_drill import checks
from ansible_collections.blixard.core.plugins.module_utils._change import change_result, diff, reset_warnings
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._tenants import require_owner
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, seconds, string_map

DELETE, PRUNE = "BackupScheduleService/DeleteBackupSchedule", "BackupScheduleService/PruneBackupSchedule"
FIELDS = {
    "vms": "vms",
    "labels": "labels",
    "all": "all_vms",
    "store": "store",
    "every": "every_seconds",
    "at": "at",
    "weekdays": "weekdays",
    "time_zone": "time_zone",
    "keep": "keep",
    "drill": "drill",
    "paused": "paused",
}
"""Option of the module -> field of BackupScheduleSpec."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the requested state and return the task result.

    :raises ApiError: if an option is invalid or an API call fails.
    """
    name = params["name"]
    if params["state"] == "pruned":
        return _prune(client, params, check_mode)
    old = _find(client, name)
    if params["state"] == "absent":
        warnings = []
        if check_mode:  # the method has no dry run
            require_owner(f"schedule {name}", old, params["tenant"])
            warnings = [] if old is None else _predict_deletion_warnings(client, name)
        elif old is not None:
            warnings = client.call(DELETE, {"name": name, "tenant": params["tenant"] or ""})["warnings"]
        result = change_result(f"schedule {name}", _diff_fields(old), None, check_mode)
        return dict(result, schedule=None, warnings=warnings)
    given = _given_fields(params)
    if old is not None and not given:
        require_owner(f"schedule {name}", old, params["tenant"])
        reply = {"schedule": old, "warnings": []}  # an empty mask would mean all fields
    else:
        request = dict(masked_request(name, given), tenant=params["tenant"] or "")
        with map_error_fields({f"spec.{field}": option for option, field in FIELDS.items()}):
            reply = client.call("BackupScheduleService/SetBackupSchedule", dict(request, dry_run=check_mode))
    result = change_result(f"schedule {name}", _diff_fields(old), _diff_fields(reply["schedule"]), check_mode)
    return dict(result, schedule=reply["schedule"], warnings=reply["warnings"] + _drill_warnings(old, params["drill"]))


def masked_request(name: str, given: dict) -> dict:
    """Return the spec and the update mask that change only the given fields, and only the given retention rules."""
    spec = {field: value for field, value in given.items() if value is not None}
    mask = list(given)
    if "keep" in spec:
        spec["keep"] = {rule: count for rule, count in spec["keep"].items() if count is not None}
        if spec["keep"]:
            mask.remove("keep")
            mask += [f"keep.{rule}" for rule in spec["keep"]]
    return {"spec": dict(spec, name=name), "update_mask": mask}


def _drill_warnings(old: dict | None, drill: dict | None) -> list[str]:
    before = old and old["spec"].get("drill")
    if not (before and drill and drill["every"]):
        return []
    before = dict(before, boot_timeout=before["timeout_seconds"])
    lost = [f"drill.{option}" for option, value in drill.items() if value is None and before.get(option)]
    return reset_warnings(f"schedule {old['spec']['name']}", lost)


def _predict_deletion_warnings(client: Client, name: str) -> list[str]:
    """Preview a pause, which leaves the same VMs without a schedule as the deletion."""
    pause = {"spec": {"name": name, "paused": True}, "update_mask": ["paused"], "dry_run": True}
    try:
        warnings = client.call("BackupScheduleService/SetBackupSchedule", pause)["warnings"]
    except ApiError as error:
        if error.code == "permission_denied":  # A policy can forbid changes and still allow the deletion.
            return []
        raise
    return [warning for warning in warnings if warning.startswith("no schedule backs up")]


def _find(client: Client, name: str) -> dict | None:
    try:
        return client.call("BackupScheduleService/GetBackupSchedule", {"name": name})["schedule"]
    except ApiError as error:
        if error.code == "not_found" and error.field == "name":
            return None
        raise


def _given_fields(params: dict) -> dict:
    readers = {
        "labels": lambda labels: string_map("labels", labels),
        "every": lambda text: seconds("every", text),
        "at": lambda times: [_validate_time(text) for text in times],
        "drill": _drill_field,
    }
    return {
        field: readers[option](params[option]) if option in readers else params[option]
        for option, field in FIELDS.items()
        if params[option] is not None
    }


def _drill_field(drill: dict) -> dict | None:
    if not any(drill.values()):
        return None
    if not drill["every"]:
        raise ApiError("invalid_argument", "missing: the interval of the drills", field="drill.every")
    return dict(checks(drill, "drill."), every_seconds=seconds("drill.every", drill["every"]))


def _validate_time(text: str) -> str:
    """Reject a time that YAML parsed as a number. 14:30 becomes 870 and 0230 becomes 152, so the original is lost."""
    if text.isdecimal() and int(text) > 23:
        message = f"{text} is a number, probably because YAML parsed an unquoted time: quote the time, as in \"14:30\""
        raise ApiError("invalid_argument", message, field="at")
    return text


def _diff_fields(schedule: dict | None) -> dict | None:
    return schedule and {field: value for field, value in schedule["spec"].items() if value and field != "name"}


def _prune(client: Client, params: dict, check_mode: bool) -> dict:
    for option in FIELDS:
        if params[option] is not None:
            message = "has no effect with state=pruned: set it in an earlier task"
            raise ApiError("invalid_argument", message, field=option)
    request = {"name": params["name"], "node": params["node"] or "", "dry_run": check_mode}
    try:
        reply = client.call(PRUNE, dict(request, tenant=params["tenant"] or ""), IDLE_TIMEOUT_SECONDS)
    except ApiError as error:
        if not check_mode:
            raise
        return dict(error.check_mode_result(f"backups of schedule {params['name']}"), kept=[], removed=[])
    kept = [entry["backup"] for entry in reply["backups"] if entry["kept_by"]]
    removed = [entry["backup"] for entry in reply["backups"] if not entry["kept_by"]]
    before = format_backups(entry["backup"] for entry in reply["backups"])
    return {
        "changed": bool(removed),
        "kept": kept,
        "removed": removed,
        "diff": diff(f"backups of schedule {params['name']}", before, format_backups(kept)),
        "msg": f"{format_count(len(removed), 'backup')} {'would be removed' if check_mode else 'removed'}, {len(kept)} kept",
        "warnings": reply["warnings"],
    }
