# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Recreates lost disks, and accepts empty pools."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._vm import wait_until


def recreate(client: Client, params: dict, check_mode: bool) -> dict:
    """Replace a disk with a blank disk if it is lost, and return the task result."""
    name, volume = params["name"], params["volume"] or ""
    request = {"name": name, "volume": volume, "firmware_state": params["firmware_state"], "dry_run": check_mode}
    subject = f"volume {volume}" if volume else f"the root disk of VM {name}"
    if params["firmware_state"]:
        subject = f"the firmware state of VM {name}"
    reply = client.call("VmService/RecreateVmDisk", request)
    before, after = ("lost", "blank") if reply["changed"] else ("present", "present")
    result = dict(change_result(subject, {"data": before}, {"data": after}, check_mode), vm=reply["vm"])
    return _with_defined_vm(client, params, result, check_mode)


def accept_empty_pool(client: Client, params: dict, check_mode: bool) -> dict:
    """Accept the storage of a pool if it is empty, and return the task result."""
    request = {"name": params["name"], "node": params["node"] or "", "dry_run": check_mode}
    reply = client.call("PoolService/AcceptEmptyPool", request)
    losses = {"vms": reply["vms"], "volumes": reply["volumes"]}
    after = {"storage": "accepted"}
    before, after = ({"storage": "empty"}, dict(after, lost=losses)) if reply["changed"] else (after, after)
    return dict(change_result(f"pool {params['name']}", before, after, check_mode), pool=reply["pool"], **losses)


def _with_defined_vm(client: Client, params: dict, result: dict, check_mode: bool) -> dict:
    status = result["vm"]["status"]
    if status["root_disk_lost"] or status["lost_volumes"]:  # The node cannot define the VM yet.
        return result
    if check_mode or not (result["changed"] and params["wait"]):
        return result
    try:
        return dict(result, vm=wait_until(client, params, "defined"))
    except ApiError as error:
        raise error.with_partial(result)
