# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Deletes the disks that a failover left on a VM's former host."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Delete the old disk and return the task result.

    :raises ApiError: if an API call fails.
    """
    disks = client.call("NodeService/ListOldDisks", {})["old_disks"]
    disk = next((disk for disk in disks if disk["id"] == params["id"]), None)
    # An earlier deletion is postponed while the VM needs the disk.
    if disk and disk["state"] == "deleting" and not (params["data_lost"] and disk.get("needed")):
        disk = None
    if disk and not check_mode:
        override = {"data_lost": True} if params["data_lost"] else {}
        client.call("NodeService/DeleteOldDisk", {"id": disk["id"], **override})
    before = disk and {key: disk[key] for key in ("name", "node", "size_bytes")}
    result = change_result(f"old disk {params['id']}", before, None, check_mode)
    if disk and disk.get("needed") and not params["data_lost"]:
        result["warnings"] = [
            f"VM {disk['name']} may need old disk {disk['id']}: only data_lost deletes the disk now"
        ]
    return result
