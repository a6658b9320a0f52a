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
    disk = next((disk for disk in disks if disk["id"] == params["id"] and disk["state"] != "deleting"), None)
    if disk and not check_mode:
        client.call("NodeService/DeleteOldDisk", {"id": disk["id"]})
    before = disk and {key: disk[key] for key in ("name", "node", "size_bytes")}
    return change_result(f"old disk {params['id']}", before, None, check_mode)
