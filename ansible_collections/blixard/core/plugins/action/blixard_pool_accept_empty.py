# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._argspec import POOL_ACCEPT_EMPTY
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._lost_disks import accept_empty_pool
from ansible_collections.blixard.core.plugins.plugin_utils._action import ApiAction


class ActionModule(ApiAction):
    """Calls the API from the controller when possible; see plugin_utils._action."""

    SPEC = POOL_ACCEPT_EMPTY

    def perform(self, client: Client, params: dict) -> dict:
        return accept_empty_pool(client, params, self._task.check_mode)
