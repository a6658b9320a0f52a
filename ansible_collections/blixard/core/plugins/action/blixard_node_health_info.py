# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE_HEALTH_INFO
from ansible_collections.blixard.core.plugins.module_utils._node_health import info
from ansible_collections.blixard.core.plugins.plugin_utils._action import ApiAction


class ActionModule(ApiAction):
    """Calls the API from the controller when possible; see plugin_utils._action."""

    SPEC = NODE_HEALTH_INFO

    def perform(self, client, params):
        if params["inspect_host"] and self._connection.transport != "local":
            warning = "inspect_host has no effect, because the task runs on the controller: use the node's Unix socket as the endpoint"
            return dict(info(client, dict(params, inspect_host=False)), warnings=[warning])
        return info(client, params)
