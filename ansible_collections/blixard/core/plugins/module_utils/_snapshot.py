# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Creates, deletes and reverts to VM snapshots, and waits for the result."""

from __future__ import annotations

import json
import time

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._snapshot_age import age_of, max_age_seconds

WAIT_MARGIN_SECONDS = 10.0
"""Added to the client's timeout, so that the daemon's own wait timeout expires first."""

CREATE, DELETE = "VmService/CreateVmSnapshot", "VmService/DeleteVmSnapshot"
REVERT, LIST = "VmService/RevertVmSnapshot", "VmService/ListVmSnapshots"
WAIT = "VmService/WaitVmSnapshot"


def ensure(client, params, check_mode):
    """Create, delete or revert to a snapshot, and return the task result.

    In check mode the daemon validates the same call as a dry run.

    :raises ApiError: with the result so far in `partial` once a change was requested.
    """
    began = time.monotonic()
    steps = {"present": _ensure_present, "absent": _ensure_absent, "reverted": _revert}
    max_age = max_age_seconds(params)
    try:
        found = _find_snapshot(client, params)
        age = age_of(client, found, max_age) if params["state"] != "absent" else None
        if age and age.is_too_old:
            found = _reject_old(client, params, found, age.text, check_mode)
        reply, texts = steps[params["state"]](client, params, found, check_mode)
    except ApiError as error:
        if not check_mode:
            raise
        wanted = {"name": params["snapshot"], "description": params["description"] or ""}
        after = _yaml(wanted) if params["state"] == "present" else _lines({"reverted_to": params["snapshot"]})
        texts = dict(_diff_sides("", after), before_header=_header(params), after_header=_header(params))
        unknown = {"diff": texts, "snapshot": None, "vm": None}
        return dict(unknown, **error.check_mode_result(params["name"]))
    result = {
        "changed": reply["changed"],
        "diff": dict(texts, before_header=_header(params), after_header=_header(params)),
        "snapshot": reply["snapshot"] or (found if params["state"] != "absent" else None),
        "vm": reply["vm"],
    }
    if reply.get("warnings"):
        result["warnings"] = reply["warnings"]
    if params["wait"] and not check_mode and _is_in_progress(reply):
        try:
            waited = _wait(client, params)
        except ApiError as error:
            error.partial = result
            raise
        result.update(snapshot=waited["snapshot"], vm=waited["vm"])
    result["msg"] = _message(params, result, check_mode, time.monotonic() - began)
    if age:
        result["msg"] += f" (the {'replaced ' if age.is_too_old else ''}snapshot is {age.text} old)"
        is_kept = params["state"] == "present" and not result["changed"]
        if is_kept and params["description"] not in (None, "", found["description"]):
            result["warnings"] = [
                f"no snapshot was taken: {params['name']} already has the snapshot {params['snapshot']}, which is "
                f"{age.text} old and has another description. Use a new name for each run, or set max_age"
            ]
    return result


def _reject_old(client: Client, params: dict, found: dict, age: str, check_mode: bool) -> dict:
    """Refuse a revert to a snapshot that exceeds `max_age`. With state=present, begin to delete that snapshot."""
    if params["state"] == "reverted":
        message = f"{params['name']} was not reverted, because the snapshot {params['snapshot']} is {age} old"
        raise ApiError("failed_precondition", message, field="max_age")
    client.call(DELETE, _request(params, check_mode))
    return dict(found, state="deleting")


def _find_snapshot(client, params):
    """Return the snapshot, or None if it does not exist. With state=absent, a missing VM also gives None."""
    try:
        listed = client.call(LIST, {"name": params["name"]})["snapshots"]
    except ApiError as error:
        if error.code == "not_found" and params["state"] == "absent":
            return None
        raise
    return next((snapshot for snapshot in listed if snapshot["name"] == params["snapshot"]), None)


def _ensure_present(client, params, found, check_mode):
    if found is not None and found["state"] == "deleting" and not check_mode:
        found = _wait(client, params)["snapshot"]
    if found is not None and found["state"] in ("creating", "ready"):
        return _unchanged(found), _diff_sides(_yaml(found), _yaml(found))
    request = dict(_request(params, check_mode), description=params["description"] or "", disk_only=params["disk_only"])
    if found is not None and found["state"] == "deleting":
        reply = dict(_unchanged(None), changed=True)
    else:
        reply = client.call(CREATE, request)
    wanted = {"name": params["snapshot"], "description": request["description"]}
    return reply, _diff_sides("", _yaml(wanted))


def _ensure_absent(client, params, found, check_mode):
    if found is None:
        return _unchanged(None), _diff_sides("", "")
    if found["state"] == "deleting":
        return _unchanged(found), _diff_sides("", "")
    try:
        reply = client.call(DELETE, _request(params, check_mode))
    except ApiError as error:
        if error.code != "not_found":
            raise
        return _unchanged(None), _diff_sides("", "")  # deleted concurrently
    return reply, _diff_sides(_yaml(found), "")


def _revert(client, params, found, check_mode):
    request = _request(params, check_mode)
    if params["power"] != "as_it_was":
        request["power"] = params["power"]
    reply = client.call(REVERT, request)
    if not reply["changed"]:
        return reply, _diff_sides("", "")
    power = request.get("power") or (found["power"] if found else "")
    after = {"reverted_to": params["snapshot"], "power": power}
    return reply, _diff_sides("", _lines(after))


def _wait(client, params):
    request = {
        "name": params["name"],
        "snapshot": params["snapshot"],
        "timeout_seconds": params["wait_timeout"],
    }
    try:
        return client.call(WAIT, request, timeout=params["wait_timeout"] + WAIT_MARGIN_SECONDS)
    except ApiError as error:
        if error.code == "not_found" and params["state"] == "absent":
            return {"snapshot": None, "vm": None}  # the snapshot was deleted with its VM
        raise


def _is_in_progress(reply):
    snapshot, vm = reply["snapshot"], reply["vm"]
    if snapshot is not None and snapshot["state"] in ("creating", "deleting"):
        return True
    return vm is not None and vm["reverting_to"] != ""


def _request(params, check_mode):
    return {"name": params["name"], "snapshot": params["snapshot"], "dry_run": check_mode}


def _unchanged(found):
    return {"changed": False, "snapshot": found, "vm": None}


def _diff_sides(before, after):
    return {"before": before, "after": after}


def _header(params):
    return "snapshot {0} of vm {1}".format(params["snapshot"], params["name"])


def _yaml(snapshot):
    """Format the declared fields of a snapshot as YAML. JSON values are valid YAML."""
    return _lines({key: snapshot[key] for key in ("name", "description")})


def _lines(values):
    return "".join("{0}: {1}\n".format(key, json.dumps(value)) for key, value in values.items())


def _message(params, result, check_mode, seconds):
    name, snapshot, state = params["name"], params["snapshot"], params["state"]
    if state == "reverted":
        subject, done = name, "reverted to {0}".format(snapshot)
    else:
        subject = "snapshot {0} of {1}".format(snapshot, name)
        done = "deleted" if state == "absent" else "taken"
    if not result["changed"]:
        if state == "reverted":
            return "{0} was already being {1}".format(subject, done)
        return "{0} is already {1}".format(subject, "absent" if state == "absent" else "present")
    if check_mode:
        return "{0} would be {1}".format(subject, done)
    if not params["wait"]:
        return "{0} is being {1}".format(subject, done)
    text = "{0} {1} in {2:.1f} s".format(subject, done, seconds)
    if state == "reverted" and result["vm"]:
        text += ", now {0}".format(result["vm"]["status"]["state"])
    if state == "present" and result["snapshot"] and result["snapshot"]["memory"]:
        text += ", with the guest's memory"
    return text
