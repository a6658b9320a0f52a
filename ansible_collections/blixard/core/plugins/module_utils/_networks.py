# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Lists the networks that the nodes offer."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._nodes import LIST
from ansible_collections.blixard.core.plugins.module_utils._text import format_count

BUILT_IN = ("user", "nat")


def info(client: Client, params: dict) -> dict:
    """Return the networks that match all given filters, sorted by name."""
    nodes = client.call(LIST, {})["nodes"]
    networks = [
        {
            "name": name,
            "kind": name if name in BUILT_IN else "bridge",
            "nodes": [node["name"] for node in nodes if name in node["networks"]],
            "missing_on": [node["name"] for node in nodes if name not in node["networks"]],
        }
        for name in sorted({name for node in nodes for name in node["networks"]})
        if not params["name"] or name == params["name"]
    ]
    networks = [network for network in networks if not params["node"] or params["node"] in network["nodes"]]
    return {"changed": False, "networks": networks, "msg": format_count(len(networks), "network")}
