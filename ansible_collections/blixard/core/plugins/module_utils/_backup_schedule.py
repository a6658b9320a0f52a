# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Sets and deletes backup schedules, and applies their retention rules."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._backup import SILENCE_SECONDS, lines
from ansible_collections.blixard.core.plugins.module_utils._change import change, diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, naming
from ansible_collections.blixard.core.plugins.module_utils._text import counted, seconds, text_map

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
        if old is not None and not check_mode:
            client.call("BackupScheduleService/DeleteBackupSchedule", {"name": name})
        return dict(change(f"schedule {name}", _shown(old), None, check_mode), schedule=None)
    given = _given(params)
    if old is not None and not given and params["tenant"] in (None, old["tenant"]):
        reply = {"schedule": old, "warnings": []}  # an empty mask would mean all fields
    else:
        request = {"spec": dict(given, name=name), "update_mask": list(given), "tenant": params["tenant"] or ""}
        with naming({f"spec.{field}": option for option, field in FIELDS.items()}):
            reply = client.call("BackupScheduleService/SetBackupSchedule", dict(request, dry_run=check_mode))
    result = change(f"schedule {name}", _shown(old), _shown(reply["schedule"]), check_mode)
    return dict(result, schedule=reply["schedule"], warnings=reply["warnings"])


def _find(client: Client, name: str) -> dict | None:
    try:
        return client.call("BackupScheduleService/GetBackupSchedule", {"name": name})["schedule"]
    except ApiError as error:
        if error.code == "not_found" and error.field == "name":
            return None
        raise


def _given(params: dict) -> dict:
    readers = {
        "labels": lambda labels: text_map("labels", labels),
        "every": lambda text: seconds("every", text),
        "at": lambda times: [_time(text) for text in times],
    }
    return {
        field: readers[option](params[option]) if option in readers else params[option]
        for option, field in FIELDS.items()
        if params[option] is not None
    }


def _time(text: str) -> str:
    """Reject a time that YAML parsed as a number. 14:30 becomes 870 and 0230 becomes 152, so the original is lost."""
    if text.isdecimal() and int(text) > 23:
        message = f"{text} is a number, probably because YAML parsed an unquoted time: quote the time, as in \"14:30\""
        raise ApiError("invalid_argument", message, field="at")
    return text


def _shown(schedule: dict | None) -> dict | None:
    return schedule and {field: value for field, value in schedule["spec"].items() if value and field != "name"}


def _prune(client: Client, params: dict, check_mode: bool) -> dict:
    for option in FIELDS:
        if params[option] is not None:
            message = "has no effect with state=pruned: set it in an earlier task"
            raise ApiError("invalid_argument", message, field=option)
    request = {"name": params["name"], "node": params["node"] or "", "dry_run": check_mode}
    try:
        reply = client.call("BackupScheduleService/PruneBackupSchedule", request, SILENCE_SECONDS)
    except ApiError as error:
        if not check_mode:
            raise
        return dict(error.foreseen(f"backups of schedule {params['name']}"), kept=[], removed=[])
    kept = [entry["backup"] for entry in reply["backups"] if entry["kept_by"]]
    removed = [entry["backup"] for entry in reply["backups"] if not entry["kept_by"]]
    before = lines(entry["backup"] for entry in reply["backups"])
    return {
        "changed": bool(removed),
        "kept": kept,
        "removed": removed,
        "diff": diff(f"backups of schedule {params['name']}", before, lines(kept)),
        "msg": f"{counted(len(removed), 'backup')} {'would be removed' if check_mode else 'removed'}, {len(kept)} kept",
        "warnings": reply["warnings"],
    }
