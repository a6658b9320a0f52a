# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_COPY
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._copy import ensure
from ansible_collections.blixard.core.plugins.plugin_utils._action import ApiAction


class ActionModule(ApiAction):
    """Calls the API from the controller when possible; see plugin_utils._action."""

    SPEC = VM_COPY

    def perform(self, client: Client, params: dict) -> dict:
        with self._source(params) as path:
            return ensure(client, dict(params, src=path or params["src"]), self._task.check_mode)

    def run_on_target(self, args: dict, params: dict, task_vars: dict) -> dict:
        with self._source(params) as path:
            if path:
                args = dict(args, src=self.send_file(path))
        return super().run_on_target(args, params, task_vars)

    @contextmanager
    def _source(self, params: dict) -> Iterator[str | None]:
        """Yield the path of the decrypted controller file to copy into the guest, or None if there is no such file."""
        if params["direction"] != "to_vm" or not params["src"]:
            yield None
            return
        path = self._loader.get_real_file(self.find_file("src", params["src"]))
        try:
            yield path
        finally:
            self._loader.cleanup_tmp_file(path)
