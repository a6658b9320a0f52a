# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Removes one node's replica of an image, or cancels the transfer to that node."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

_ENDED_PHASES = ("done", "failed", "cancelled")


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the requested state and return the task result.

    :raises ApiError: if an API call fails.
    """
    request = {option: params[option] for option in ("name", "version", "node")}
    return (_remove if params["state"] == "absent" else _cancel)(client, request, check_mode)


def _remove(client: Client, request: dict, check_mode: bool) -> dict:
    try:
        if check_mode:
            image = client.call("VmImageService/GetVmImage", {"name": request["name"], "version": request["version"]})
            changed = request["node"] in image["image"]["holders"]
        else:
            changed = client.call("VmImageService/DropVmImageCopy", request)["changed"]
    except ApiError as error:
        if (error.code, error.field) != ("not_found", "name"):
            raise
        changed = False  # A deleted image has no replicas.
    subject = "replica of {name}:{version} on {node}".format(**request)
    return change_result(subject, request if changed else None, None, check_mode)


def _cancel(client: Client, request: dict, check_mode: bool) -> dict:
    if check_mode:
        transfers = client.call("VmImageService/ListImageTransfers", request)["transfers"]
        changed = any(transfer["phase"] not in _ENDED_PHASES for transfer in transfers)
    else:
        changed = client.call("VmImageService/CancelImageTransfer", request)["changed"]
    subject = "transfer of {name}:{version} to {node}".format(**request)
    outcome = "is not running" if not changed else "would be cancelled" if check_mode else "cancelled"
    return dict(change_result(subject, request if changed else None, None, check_mode), msg=f"{subject} {outcome}")
