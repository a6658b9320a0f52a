# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._argspec import IMAGE
from ansible_collections.blixard.core.plugins.module_utils._checksums import resolve_checksum
from ansible_collections.blixard.core.plugins.module_utils._errors import map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._image import verify_checksum, ensure
from ansible_collections.blixard.core.plugins.plugin_utils._action import ApiAction


class ActionModule(ApiAction):
    """Calls the API from the controller when possible; see plugin_utils._action."""

    SPEC = IMAGE
    SEARCHED_PATHS = ("path", "controller_path")

    def perform(self, client, params):
        return ensure(client, params, self._task.check_mode)

    def run_on_target(self, args, params, task_vars):
        args = dict(args)
        if not args.pop("controller_path", None) or params["state"] == "absent":
            result = super().run_on_target(args, params, task_vars)
            if params["path"] and _lacks_file(result):
                result["msg"] += (
                    ". The file was searched on the target; for a file on the controller, use controller_path"
                )
            return result
        path = self.find_file("controller_path", params["controller_path"])
        with map_error_fields({"path": "controller_path"}):
            sums = verify_checksum(path, resolve_checksum(params))
        args = {option: value for option, value in args.items() if option not in ("sha256", "checksum")}
        args.update(sums)
        if not self._task.async_val:  # an async task can run its module only once
            # Images are large, and the checksum is enough if the cluster has the content.
            result = super().run_on_target(dict(args), params, task_vars)
            if not _lacks_file(result):
                return result
        return super().run_on_target(dict(args, path=self.send_file(path)), params, task_vars)


def _lacks_file(result):
    error = result.get("error") or {}
    return (error.get("code"), error.get("field")) == ("invalid_argument", "path")
