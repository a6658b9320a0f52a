# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Fails over the VMs of a failed node to their replicas."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._nodes import LIST
from ansible_collections.blixard.core.plugins.module_utils._text import counted
from ansible_collections.blixard.core.plugins.module_utils._vm import wait_until

DECISION_SECONDS = 120.0
"""Call timeout. The cluster first probes a recently failed host, which must then stay unreachable for a while."""


def ensure(client, params, check_mode):
    """Fail over one VM or all VMs of the failed node, and return the task result.

    :raises ApiError: with the result so far in `partial` once a VM has its new node.
    """
    if params["all"]:
        return _recover_all(client, params, check_mode)
    if not params["name"]:
        raise ApiError("invalid_argument", "select the VMs with name or all", field="name")
    result = _recover(client, params, check_mode)
    try:
        _wait(client, params, result, check_mode)
    except ApiError as error:
        raise error.after(result)
    return result


def _recover_all(client, params, check_mode):
    """Fail over all VMs before waiting for any, so that they boot in parallel."""
    node, results, errors = params["from_node"], {}, {}
    for name in _names_on(client, node):
        try:
            results[name] = _recover(client, dict(params, name=name), check_mode)
        except ApiError as error:
            errors[name] = error
    for name, result in results.items():
        try:
            _wait(client, dict(params, name=name), result, check_mode)
        except ApiError as error:
            errors[name] = error
    moved = {name: result["recovery"] for name, result in results.items() if result["changed"]}
    before, after = ({name: how[end] for name, how in moved.items()} for end in ("source", "target"))
    done = "would fail over" if check_mode else "failed over"
    summary = {
        "changed": bool(moved),
        "vms": [result["vm"] for result in results.values()],
        "recoveries": list(moved.values()),
        "failures": {name: error.for_task() for name, error in errors.items()},
        "diff": diff("vms of " + node, before, after),
        "msg": "{0} of {1} {2}".format(counted(len(moved), "VM"), node, done),
        "warnings": [text for result in results.values() for text in result.get("warnings", ())],
    }
    if errors:
        reasons = "; ".join("{0}: {1}".format(*failure) for failure in summary["failures"].items())
        first = next(iter(errors.values()))
        message = "{0} could not fail over. {1}".format(counted(len(errors), "VM"), reasons)
        raise ApiError(first.code, message, reason=first.reason).after(summary)
    return summary


def _names_on(client, node):
    vms = client.call("VmService/ListVms", {"node": node})["vms"]
    if not vms and node not in [known["name"] for known in client.call(LIST, {})["nodes"]]:
        raise ApiError("not_found", "there is no node " + node, field="from_node")
    return [vm["spec"]["name"] for vm in vms if vm["status"]["state"] != "deleting"]


def _recover(client, params, check_mode):
    request = {name: params[name] for name in ("name", "from_node", "host_is_off", "force")}
    request.update(node=params["node"] or "", dry_run=check_mode)
    reply = client.call("VmService/RecoverVm", request, timeout=DECISION_SECONDS)
    vm, how, changed = reply["vm"], reply.get("recovery"), reply["changed"]
    before, after = (how["source"], how["target"]) if changed else (vm["node"], vm["node"])
    result = {
        "changed": changed,
        "vm": vm,
        "recovery": how,
        "diff": diff("vm " + params["name"], {"node": before}, {"node": after}),
        "msg": _done(how, check_mode) if changed else "{0} is already on {1}".format(params["name"], after),
    }
    if changed and how["notes"]:
        result["warnings"] = ["{0}: {1}".format(params["name"], note) for note in how["notes"]]
    return result


def _wait(client, params, result, check_mode):
    """Wait until the VM is running or stopped on its new node, and update `result`."""
    how = result["recovery"]
    under_way = result["changed"] or result["vm"]["status"]["state"] == "creating"
    if how and under_way and params["wait"] and not check_mode:
        result["vm"] = wait_until(client, params, "running" if how["starts"] else "stopped")


def _done(how, check_mode):
    seconds = max(how["at_ms"] - how["copy_at_ms"], 0) // 1000
    text = "{name} would fail over to {target}, from a replica that is" if check_mode else "{name} failed over to {target}, from a replica that was"
    return "{0} {1} s old".format(text.format(**how), seconds)
