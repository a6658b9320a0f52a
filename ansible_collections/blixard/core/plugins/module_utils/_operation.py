# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Operations: listed, and waited for."""

from __future__ import annotations

import time

from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

WAIT_MARGIN_SECONDS = 10.0
"""The daemon ends a wait itself; this is how much longer the client listens."""

LIST, GET = "OperationService/ListOperations", "OperationService/GetOperation"
ENDED = ("completed", "failed", "cancelled")


def info(client, params):
    """The operations that match all the filters given, over where that is waited for.

    :raises ApiError: deadline_exceeded where one is not over in time.
    """
    if params["id"]:
        found = [client.call(GET, {"id": params["id"]})["operation"]]
    else:
        request = {
            "vm_name": params["vm"] or "",
            "node": params["node"] or "",
            "running": params["running"],
        }
        found = client.call(LIST, request)["operations"]
    if params["wait"]:
        end = time.monotonic() + params["wait_timeout"]
        found = [wait_for(client, one, end) for one in found]
    count = "1 operation" if len(found) == 1 else "{0} operations".format(len(found))
    return {"changed": False, "operations": found, "msg": count}


def wait(client, params, check_mode):
    """The result of waiting for one operation. :raises ApiError: unless it completes in time."""
    if check_mode and not params["id"]:
        return {"changed": False, "operation": None, "msg": "the operation is only planned"}
    found = client.call(GET, {"id": params["id"]})["operation"]
    operation = completed(client, found, params["wait_timeout"])
    message = "operation {0} completed in {1:.1f} s".format(operation["id"], took(operation))
    return {"changed": False, "operation": operation, "msg": message}


def ensure(client, params, check_mode):
    """Cancel or resolve an operation that is not over. :raises ApiError: as the API does."""
    operation = client.call(GET, {"id": params["id"]})["operation"]
    subject = "operation " + operation["id"]
    if operation["state"] in ENDED:
        return {"changed": False, "operation": operation, "msg": "{0} is {1}".format(subject, operation["state"])}
    if params["state"] == "resolved" and not params["host_is_off"]:
        message = "the guest would run twice unless its old host is off: make sure, then set this"
        raise ApiError("invalid_argument", message, field="host_is_off")
    result = {"changed": True, "diff": diff(subject, {"state": operation["state"]}, {"state": params["state"]})}
    if check_mode:
        return dict(result, operation=operation, msg="{0} would be {1}".format(subject, params["state"]))
    if params["state"] == "cancelled":
        reply = client.call("OperationService/CancelOperation", {"id": operation["id"]})
    else:
        reply = client.call("OperationService/ResolveOperation", {"id": operation["id"], "host_is_off": True})
    operation = reply["operation"]
    if params["wait"]:
        try:
            operation = wait_for(client, operation, time.monotonic() + params["wait_timeout"])
        except ApiError as error:
            raise error.after(dict(result, operation=operation))
    return dict(result, operation=operation, msg="{0} is {1}".format(subject, operation["state"]))


def completed(client, operation, seconds):
    """The operation once it has completed. :raises ApiError: otherwise, with it in `partial`."""
    try:
        operation = wait_for(client, operation, time.monotonic() + seconds)
        if operation["state"] != "completed":
            ended = "failed" if operation["state"] == "failed" else "was cancelled"
            words = ["operation {0} {1}".format(operation["id"], ended), operation["message"]]
            raise ApiError("failed_precondition", ": ".join(filter(None, words)))
        if any(step["state"] == "failed" for step in operation["steps"]):  # a balancing completes even so
            message = "operation {id} could not move every VM: {message}".format(**operation)
            raise ApiError("failed_precondition", message)
    except ApiError as error:
        raise error.after({"operation": operation})
    return operation


def several(client):
    """The operation with several VMs that is under way; None where there is none."""
    found = client.call(LIST, {"running": True})["operations"]
    return next((one for one in found if one["kind"] != "migrate_vm"), None)


def wait_for(client, operation, end):
    """The operation when it is over. `end` is a time of the monotonic clock.

    :raises ApiError: deadline_exceeded where it is not by then.
    """
    if operation["state"] in ENDED:
        return operation
    seconds = max(0.1, end - time.monotonic())
    request = {"id": operation["id"], "wait_seconds": seconds}
    return client.call(GET, request, timeout=seconds + WAIT_MARGIN_SECONDS)["operation"]


def took(operation):
    """Seconds from its begin to when it came into its state."""
    return (operation["since_ms"] - operation["created_at_ms"]) / 1000
