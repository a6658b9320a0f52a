# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Sets, runs and deletes the off-site copies of backup stores."""

from __future__ import annotations

import time

from ansible_collections.blixard.core.plugins.module_utils._backup_schedule import masked_request
from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, seconds

_SAME_NAME = ("store", "node", "keep", "lock_days", "rate_mib", "cluster_state", "paused")
FIELDS = {**{option: option for option in _SAME_NAME}, "every": "every_seconds"}
"""Option of the module -> field of OffsiteCopySpec."""
POLL_SECONDS = 1.0


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the requested state and return the task result.

    :raises ApiError: if an option is invalid, an API call fails, or the run fails.
    """
    name = params["name"]
    subject, old = f"off-site copy {name}", _find(client, name)
    if params["state"] == "absent":
        if old is not None and not check_mode:
            client.call("OffsiteCopyService/DeleteOffsiteCopy", {"name": name})
        return dict(change_result(subject, _diff_fields(old), None, check_mode), offsite_copy=None)
    given = {
        field: seconds(option, params[option]) if option == "every" else params[option]
        for option, field in FIELDS.items()
        if params[option] is not None
    }
    # An empty mask would reset all settings. An empty `store` changes nothing.
    request = dict(masked_request(name, given or {"store": ""}), dry_run=check_mode)
    if params["allow_unencrypted"]:
        request["allow_unencrypted"] = True
    with map_error_fields({f"spec.{field}": option for option, field in dict(FIELDS, name="name").items()}):
        reply = client.call("OffsiteCopyService/SetOffsiteCopy", request)
    result = change_result(subject, _diff_fields(old), _diff_fields(reply["copy"]), check_mode)
    result.update(offsite_copy=reply["copy"], warnings=reply["warnings"])
    if params["state"] == "present":
        return result
    if check_mode:
        return dict(result, changed=True, msg=f"{subject} would run")
    copy = _run(client, name)
    done = copy["run"]["result"]
    return dict(
        result,
        changed=result["changed"] or bool(done["uploaded_bytes"] or done["deleted_backups"]),
        offsite_copy=copy,
        msg=f"{format_count(done['copied_backups'], 'backup')} copied to {name}, {done['deleted_backups']} deleted",
    )


def _find(client: Client, name: str) -> dict | None:
    copies = client.call("OffsiteCopyService/ListOffsiteCopies", {})["copies"]
    return next((copy for copy in copies if copy["spec"]["name"] == name), None)


def _run(client: Client, name: str) -> dict:
    """Request a run, and return the copy after that run has succeeded."""
    number = client.call("OffsiteCopyService/StartOffsiteCopy", {"name": name})["run_number"]
    while (copy := _find(client, name)) is not None:
        run = copy["run"]
        if copy["state"] != "running" and run["number"] >= number:
            if run["succeeded_ms"] == run["began_ms"]:
                return copy
            if run["failures"]:
                raise ApiError("failed_precondition", f"off-site copy {name} has failed: {run['message']}")
            break
        if copy["state"] == "paused":
            break
        time.sleep(POLL_SECONDS)
    raise ApiError("conflict", f"off-site copy {name} was changed, deleted or cancelled during the run: run the task again")


def _diff_fields(copy: dict | None) -> dict | None:
    return copy and {field: value for field, value in copy["spec"].items() if value and field != "name"}
