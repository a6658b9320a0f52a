# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Lists the recovery points of a VM."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, seconds

GOOD_VERDICTS = ("unchecked", "verified", "drill_passed")
ROUTING_SECONDS = 60.0
"""The time that the call may take besides its search of the stores."""


def info(client: Client, params: dict) -> dict:
    """Return the VM's recovery points, best first."""
    timeout = seconds("store_timeout", params["store_timeout"]) if params["store_timeout"] else 0
    request = {"name": params["name"], "node": params["node"] or "", "timeout_seconds": timeout}
    with map_error_fields({"timeout_seconds": "store_timeout"}):
        reply = client.call("VmService/ListRecoveryPoints", request, timeout + ROUTING_SECONDS)
    points = reply["points"]
    return {
        "changed": False,
        "recovery_points": points,
        "best": next((point for point in points if point["reachable"] and point["verdict"] in GOOD_VERDICTS), None),
        "complete": not reply["unread_stores"] and not reply["slow_stores"],
        "warnings": reply["warnings"],
        "msg": format_count(len(points), "recovery point"),
    }
