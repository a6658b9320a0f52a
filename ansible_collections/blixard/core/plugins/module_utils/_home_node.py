# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Migrates a VM to its home node, unless a temporary condition prevents it.

Without that exception, a playbook that runs every hour would migrate VMs back to a node that is being drained.
"""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._migrate import ensure as move
from ansible_collections.blixard.core.plugins.module_utils._nodes import LIST as NODES
from ansible_collections.blixard.core.plugins.module_utils._operation import LIST

NO_HOME = "*"
"""Value of the `node` option that clears a VM's home node."""


def migrate_home(client, params, check_mode, result):
    """Migrate the VM in `result` to its home node, and update `result` in place.

    :raises ApiError: if the migration fails, with the result so far in `partial`.
    """
    vm, home = result["vm"], params["node"]
    # A cluster without home node support has already rejected the task if the VM is on another node.
    if home in (None, NO_HOME) or not vm or "home" not in vm or vm["node"] in ("", home):
        return
    if "migrate to " + home in result["actions"]:  # the cluster itself migrates a new clone
        return
    name = vm["spec"]["name"]
    why = _migration_blocker(client, name, home)
    if not why:
        try:
            moved = move(client, _migration_params(params, name), check_mode)
        except ApiError as error:
            why = _migration_blocker(client, name, home)  # the condition may have just arisen
            if not why:
                error.partial = dict(result, **error.partial)
                raise
    if why:
        result["away"] = why
        result["msg"] += "; the VM stays on {0} because {1}".format(vm["node"], why)
        return
    result["changed"] = result["changed"] or moved["changed"]
    result["node"] = moved["node"]
    result["msg"] = moved["msg"] if not result["actions"] else result["msg"] + "; " + moved["msg"]
    for side in ("before", "after"):
        result["diff"][side] += moved["diff"][side]
    if not check_mode and params["wait"]:
        result["vm"] = dict(vm, node=moved["node"])


def _migration_params(params, name):
    return {
        "name": name,
        "node": params["node"],
        "live": False,
        "offline": False,
        "force": False,
        "limit": None,
        "wait": params["wait"],
        "wait_timeout": params["wait_timeout"],
    }


def _migration_blocker(client, name, home):
    """Return the reason why the VM cannot migrate to its home node now, or an empty string."""
    node = next((candidate for candidate in client.call(NODES, {})["nodes"] if candidate["name"] == home), None)
    if node is None:
        return ""  # the migration's error will list the known nodes
    if node["state"] != "active":
        reason = " ({0})".format(node["reason"]) if node["reason"] else ""
        return "{0} is {1}{2}".format(home, node["state"], reason)
    if node["silent_since_ms"]:
        return "{0} is unreachable".format(home)
    for operation in client.call(LIST, {"running": True})["operations"]:
        steps = [step for step in operation["steps"] if step["name"] == name]
        if any(step["state"] in ("waiting", "running") for step in steps):
            return "operation {0} ({1}) is migrating the VM".format(operation["id"], operation["kind"])
        if operation["name"] == name and operation["target"] != home:
            return "operation {0} is migrating the VM to {1}".format(operation["id"], operation["target"])
    return ""
