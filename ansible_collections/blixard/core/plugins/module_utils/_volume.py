# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Creates, grows and deletes volumes with as few API calls as possible."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._deletion import assumed_deletion
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._tenants import find_resource
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, mib
from ansible_collections.blixard.core.plugins.module_utils._usage import with_space

WAIT_MARGIN_SECONDS = 10.0
"""Added to the client's timeout, so that the daemon's own wait timeout expires first."""

WAIT_SECONDS_MAX = 86400.0
"""The longest wait that the daemon accepts."""

_PAST_PARTICIPLES = {
    "create": "created",
    "grow": "grown",
    "delete": "deleted",
    "protect": "protected",
    "unprotect": "unprotected",
}


def info(client, params):
    """Return the volumes that match all given filters."""
    request = {option: params[option] or "" for option in ("node", "vm", "tenant")}
    found = client.call("VolumeService/ListVolumes", request)["volumes"]
    found = [volume for volume in found if params["name"] in (None, volume["name"])]
    result = {"changed": False, "volumes": found, "msg": format_count(len(found), "volume")}
    return with_space(client, result, "volumes", params)


def ensure(client, params, check_mode):
    """Make one volume match `params` and return the task result.

    The daemon compares the states and describes the change.

    :raises ApiError: with the result so far in `partial` once a change was applied.
    """
    absent = params["state"] == "absent"
    request = {"name": params["name"], "absent": absent, "dry_run": check_mode}
    if params["size"] is not None and not absent:
        request["size_mib"] = mib("size", params["size"])
    if params["pool"] and not absent:
        request["pool"] = params["pool"]
    if params.get("node") and not absent:
        request["node"] = params["node"]
    if params["deletion_protection"] is not None and not absent:
        request["deletion_protection"] = "enabled" if params["deletion_protection"] else "disabled"
    if params["tenant"] is not None:
        request["tenant"] = params["tenant"]
    try:
        reply = client.call("VolumeService/ApplyVolume", request)
    except ApiError as error:
        if not check_mode:
            raise
        return _assumed_result(client, request, error)
    result = _result(params, reply, check_mode)
    if params["wait"] and not check_mode and reply["volume"] is not None:
        try:
            result["volume"] = _wait_until_applied(client, params)
        except ApiError as error:
            error.partial = result
            raise
        volume = result["volume"] or {}
        if volume.get("pool") != volume.get("current_pool") or volume.get("target_node"):
            result.setdefault("warnings", []).append("the move has not finished: " + volume["message"])
    return result


def _assumed_result(client, request, error):
    """Return the check mode result for a dry run that failed because earlier tasks have not been applied."""
    identity = {"name": request["name"]}
    if request["absent"]:
        return dict(assumed_deletion(client, "volume", identity, error), volume=None, actions=["delete"])
    if error.field == "size_mib" and "size_mib" not in request:
        error = ApiError("not_found", "the volume does not exist, and the task sets no size", field="name")
    result = error.check_mode_result(request["name"])
    volume = find_resource(client, "volume", identity)
    after = {field: request[field] for field in ("name", "size_mib", "pool", "tenant") if field in request}
    before = volume and {field: volume[field] for field in after}
    return dict(result, diff=diff("volume " + request["name"], before, after), volume=volume, actions=[])


def _wait_until_applied(client, params):
    """Wait until the node has applied the change. Return the volume, or None if it was deleted."""
    request = {"name": params["name"], "wait_seconds": params["wait_timeout"]}
    if params.get("wait_for_move"):
        request["wait_for_move"] = True
    try:
        volume = client.call(
            "VolumeService/GetVolume",
            request,
            timeout=params["wait_timeout"] + WAIT_MARGIN_SECONDS,
        )["volume"]
    except ApiError as error:
        if error.code == "not_found" and params["state"] == "absent":
            return None
        raise
    if volume["state"] == "failed":
        raise ApiError("failed_precondition", volume["message"])
    if volume.get("move_error") and (params["pool"] or params.get("node") or params.get("wait_for_move")):
        raise ApiError("failed_precondition", volume["message"], reason="change_failed")
    return volume


def wait_for_departures(client, node, wait_timeout):
    """Wait until the volumes that are moving off a node have left.

    :raises ApiError: if a move fails.
    """
    for volume in client.call("VolumeService/ListVolumes", {"node": node})["volumes"]:
        if volume.get("target_node"):
            params = {"name": volume["name"], "state": "present", "pool": None, "wait_for_move": True}
            _wait_until_applied(client, dict(params, wait_timeout=min(wait_timeout, WAIT_SECONDS_MAX)))


def _result(params, reply, check_mode):
    header = "volume " + params["name"]
    warnings = {"warnings": reply["warnings"]} if reply.get("warnings") else {}
    return {
        **warnings,
        "changed": reply["changed"],
        "diff": {
            "before": reply["before"],
            "after": reply["after"],
            "before_header": header,
            "after_header": header,
        },
        "volume": reply["volume"],
        "actions": reply["actions"],
        "msg": "{0} {1}".format(params["name"], _summarize_actions(params, reply, check_mode)),
    }


def _summarize_actions(params, reply, check_mode):
    if not reply["changed"]:
        return "is already absent" if params["state"] == "absent" else "is already up to date"
    words = " and ".join(_PAST_PARTICIPLES.get(action, action.replace("move to", "moved to")) for action in reply["actions"])
    return "would be " + words if check_mode else words
