# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""VMs of a failed node, started from their copies."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._vm import wait_until

DECISION_SECONDS = 120.0
"""A host that has only just failed is asked first, and then has to be silent for a while."""


def ensure(client, params, check_mode):
    """Have a VM be off the node that has failed; returns the task's result.

    :raises ApiError: with `partial` set to the result so far once the VM has its new node.
    """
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
        "msg": _done(how, check_mode) if changed else "{0} is on {1} already".format(params["name"], after),
    }
    if changed and how["notes"]:
        result["warnings"] = ["{0}: {1}".format(params["name"], note) for note in how["notes"]]
    under_way = changed or vm["status"]["state"] == "creating"
    if how and under_way and params["wait"] and not check_mode:
        try:
            result["vm"] = wait_until(client, params, "running" if how["starts"] else "stopped")
        except ApiError as error:
            raise error.after(result)
    return result


def _done(how, check_mode):
    seconds = max(how["at_ms"] - how["copy_at_ms"], 0) // 1000
    text = "{name} would be recovered on {target}, from a copy that is" if check_mode else "{name} was recovered on {target}, from a copy that was"
    return "{0} {1} s old".format(text.format(**how), seconds)
