# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Arms, disarms and inspects high availability."""

from __future__ import annotations

import time
from typing import Callable

from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import format_count

STATUS, PLAN = "ClusterService/GetHaStatus", "ClusterService/PlanHa"
POLL_SECONDS = 0.5
"""Polling interval. The API has no call that waits for nodes to arm or disarm their VMs."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Arm or disarm the cluster and return the task result.

    :raises ApiError: with the result so far in `partial` once the change is applied.
    """
    state = params["state"]
    armed = state == "armed"
    if params["end_wait"] and not armed:
        raise ApiError("invalid_argument", "end_wait requires state=armed, because a disarmed cluster fails no VM over")
    reply = client.call("ClusterService/SetHaArmed", {"disarm": not armed, "dry_run": check_mode})
    changed = reply["changed"]
    verb = "is already" if not changed else "would be" if check_mode else "is"
    result = {
        "changed": changed,
        "diff": diff("high availability", {"armed": armed != changed}, {"armed": armed}),
        "status": _status(reply),
        "msg": f"high availability {verb} {state}",
    }
    try:
        if params["end_wait"]:
            result.update(_end_wait(client, reply, check_mode))
        elif not armed and params["wait"] and not check_mode:
            result["status"] = _wait(lambda: _status(client.call(STATUS, {})), _armed_nodes, params["wait_timeout"])
    except ApiError as error:
        raise error.with_partial(result)
    return result


def _end_wait(client: Client, arming: dict, check_mode: bool) -> dict:
    """End the wait for missing hosts, and return the keys of the task result that this changes."""
    reply = client.call("ClusterService/EndFailoverWait", {"dry_run": check_mode})
    if not reply["changed"]:
        return {}
    awaited = [node["name"] for node in arming["nodes"] if node["is_awaited"]]
    before = {"armed": not arming["changed"], "awaited_nodes": awaited}
    return {
        "changed": True,
        "diff": diff("high availability", before, {"armed": True, "awaited_nodes": []}),
        "status": _status(reply),
        "msg": "{0} the wait for {1}".format("would end" if check_mode else "ended", ", ".join(awaited)),
    }


def info(client: Client, params: dict) -> dict:
    """Return the status and the plan, after waiting until the plan succeeds if `wait` is set."""

    def read_plan() -> dict:
        return client.call(PLAN, {"without": params["without"] or ""})

    plan = _wait(read_plan, _plan_problems, params["wait_timeout"]) if params["wait"] else read_plan()
    status = _status(client.call(STATUS, {}))
    lost = params["without"] or "any one host"
    success = "{0} with high availability would survive the loss of {1}".format(
        format_count(len(status["vms"]), "VM"), lost
    )
    down = sum(len(loss.get("vms_without_ha", ())) for loss in plan["losses"])
    if down:
        success += "; {0} without high availability would stay down".format(format_count(down, "VM"))
    return {
        "changed": False,
        "status": status,
        "survives": plan["survives"],
        "losses": plan["losses"],
        "msg": _plan_problems(plan) or success,
    }


def _status(reply: dict) -> dict:
    return {key: value for key, value in reply.items() if key != "changed"}


def _armed_nodes(status: dict) -> str:
    names = ", ".join(node["name"] for node in status["nodes"] if node["armed_vms"])
    return names and f"no VM fails over any more, but guests on {names} are still armed and can be fenced"


def _plan_problems(plan: dict) -> str:
    """Describe why the VMs would not survive the loss of a host, or return an empty string."""
    if plan["survives"]:
        return ""
    problems = []
    for loss in plan["losses"]:
        if not loss["keeps_quorum"]:
            problems.append("without {0}, the cluster loses its quorum".format(loss["node"]))
        problems += [
            "without {0}, {1} stays down: {2}".format(loss["node"], vm["name"], vm["message"])
            for vm in loss["vms"]
            if not vm["target"]
        ]
    return "; ".join(problems) or "some VMs would not survive the loss of a host"


def _wait(read: Callable[[], dict], describe_problem: Callable[[dict], str], seconds: float) -> dict:
    """Poll `read` until its result has no problem, and return that result."""
    end = time.monotonic() + seconds
    while True:
        value = read()
        problem = describe_problem(value)
        if not problem:
            return value
        if time.monotonic() + POLL_SECONDS > end:
            raise ApiError("deadline_exceeded", f"timed out after {seconds:g} s: {problem}")
        time.sleep(POLL_SECONDS)
