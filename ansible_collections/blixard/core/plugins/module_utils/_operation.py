# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Lists, cancels, resolves and waits for operations."""

from __future__ import annotations

import time

from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

WAIT_MARGIN_SECONDS = 10.0
"""Added to the client's timeout, so that the daemon's own wait timeout expires first."""
CALL_SECONDS_MAX = 86400.0
"""The longest wait that the API accepts in one call."""

LIST, GET = "OperationService/ListOperations", "OperationService/GetOperation"
FINAL_STATES = ("completed", "failed", "cancelled")


def info(client, params):
    """Return the operations that match all given filters, after they end if `wait` is set.

    :raises ApiError: deadline_exceeded if an operation does not end in time.
    """
    if params["id"]:
        found = [client.call(GET, {"id": params["id"]})["operation"]]
    else:
        request = {
            "vm_name": params["vm"] or "",
            "node": params["node"] or "",
            "running": params["running"],
            "with_backups": params["with_backups"],
            "with_offsite": params["with_offsite"],
        }
        found = client.call(LIST, request)["operations"]
    if params["wait"]:
        end = time.monotonic() + params["wait_timeout"]
        found = [wait_for(client, operation, end) for operation in found]
    count = "1 operation" if len(found) == 1 else "{0} operations".format(len(found))
    return {"changed": False, "operations": found, "msg": count}


def wait(client, params, check_mode):
    """Wait for an operation and return the task result.

    :raises ApiError: unless the operation completes in time.
    """
    if check_mode and not params["id"]:
        return {"changed": False, "operation": None, "msg": "the operation is only planned"}
    found = client.call(GET, {"id": params["id"]})["operation"]
    operation = wait_for_success(client, found, params["wait_timeout"])
    message = "operation {0} completed in {1:.1f} s".format(operation["id"], duration_seconds(operation))
    return {"changed": False, "operation": operation, "msg": message}


def ensure(client, params, check_mode):
    """Cancel or resolve an unfinished operation.

    :raises ApiError: if an option is invalid or an API call fails.
    """
    operation = client.call(GET, {"id": params["id"]})["operation"]
    subject = "operation " + operation["id"]
    if operation["state"] in FINAL_STATES:
        return {"changed": False, "operation": operation, "msg": "{0} is {1}".format(subject, operation["state"])}
    if params["state"] == "resolved" and not params["host_is_off"]:
        message = (
            "the guest would run twice if the source host is still running: "
            "make sure that the host is powered off, then set this option"
        )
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
            raise error.with_partial(dict(result, operation=operation))
    return dict(result, operation=operation, msg="{0} is {1}".format(subject, operation["state"]))


def wait_for_success(client, operation, seconds):
    """Wait for the operation to complete, and return it.

    :raises ApiError: if it does not complete, with the operation in `partial`.
    """
    try:
        operation = wait_for(client, operation, time.monotonic() + seconds)
        if operation["state"] != "completed":
            ended = "failed" if operation["state"] == "failed" else "was cancelled"
            words = ["operation {0} {1}".format(operation["id"], ended), operation["message"]]
            raise ApiError("failed_precondition", ": ".join(filter(None, words)))
        if any(step["state"] == "failed" for step in operation["steps"]):  # a rebalance completes despite failed steps
            message = "operation {id} could not migrate every VM: {message}".format(**operation)
            raise ApiError("failed_precondition", message)
    except ApiError as error:
        raise error.with_partial({"operation": operation})
    return operation


def running_multi_vm_operation(client):
    """Return the running multi-VM operation, or None."""
    found = client.call(LIST, {"running": True})["operations"]
    return next((operation for operation in found if operation["kind"] != "migrate_vm"), None)


def wait_for(client, operation, end):
    """Wait for the operation to end, and return it. `end` is a deadline on the monotonic clock.

    :raises ApiError: deadline_exceeded if the operation is still running at the deadline.
    """
    if operation["state"] in FINAL_STATES:
        return operation
    return wait_for_id(client, operation["id"], max(0.1, end - time.monotonic()))


def wait_for_id(client, operation_id, seconds):
    """Wait up to `seconds` for an operation to end, and return it.

    :raises ApiError: deadline_exceeded if the operation is still running by then.
    """
    while True:
        call_seconds = min(seconds, CALL_SECONDS_MAX)
        seconds -= call_seconds
        request = {"id": operation_id, "wait_seconds": call_seconds}
        try:
            return client.call(GET, request, timeout=call_seconds + WAIT_MARGIN_SECONDS)["operation"]
        except ApiError as error:
            if error.code != "deadline_exceeded" or not seconds:
                raise


def duration_seconds(operation):
    """Return the seconds from the operation's creation to its last state change."""
    return (operation["since_ms"] - operation["created_at_ms"]) / 1000
