# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Lists and changes the entries of a node's trash."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._text import format_count

_METHODS = {"trashed": "AddToTrash", "restored": "RestoreFromTrash", "absent": "PurgeTrash"}


def info(client: Client, params: dict) -> dict:
    """Return the entries of a node."""
    entries = client.call("TrashService/ListTrash", {"node": params["node"] or ""})["entries"]
    return {"changed": False, "entries": entries, "msg": f"the trash lists {format_count(len(entries), 'item')}"}


def apply(client: Client, params: dict, check_mode: bool) -> dict:
    """Give an entry the desired state, and return the task result."""
    subject, state = f"trash entry {params['id']}", params["state"]
    listed = (entry for entry in info(client, params)["entries"] if entry["id"] == params["id"])
    before = next(({"state": entry["state"]} for entry in listed), None)
    if before is None and state == "absent":
        return change_result(subject, None, None, check_mode)
    request = {"node": params["node"], "id": params["id"], "dry_run": check_mode}
    reply = client.call(f"TrashService/{_METHODS[state]}", request)
    if state == "absent":
        return change_result(subject, before, None, check_mode)
    after = {"state": state} if reply["changed"] else before
    return dict(change_result(subject, before, after, check_mode), entry=reply["entry"])
