# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._argspec import VMS
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._vms import ensure
from ansible_collections.blixard.core.plugins.plugin_utils._action import ApiAction
from ansible_collections.blixard.core.plugins.plugin_utils._logins import prepare_vms_logins


class ActionModule(ApiAction):
    """Calls the API from the controller when possible; see plugin_utils._action."""

    SPEC = VMS

    def prepare_args(self, args: dict) -> dict:
        return prepare_vms_logins(args, self.find_file)

    def perform(self, client: Client, params: dict) -> dict:
        return ensure(client, params, self._task.check_mode)
