# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Ends or begins the pause after a restore of the cluster state."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Pause or resume backups and cleanup, and return the task result."""
    resume = params["state"] == "resumed"
    reply = client.call("ClusterService/SetRestorePause", {"resume": resume, "dry_run": check_mode})
    after = {"state": params["state"]}
    before = {"state": "paused" if resume else "resumed"} if reply["changed"] else after
    result = change_result("the restore pause", before, after, check_mode)
    return {**result, "plan": reply.get("plan") or {}}
