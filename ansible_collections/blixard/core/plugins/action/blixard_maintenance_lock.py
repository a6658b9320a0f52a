# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import hashlib
import multiprocessing
import os
import re
import socket
import time

from ansible.errors import AnsibleConnectionFailure
from ansible_collections.blixard.core.plugins.module_utils._argspec import MAINTENANCE_LOCK
from ansible_collections.blixard.core.plugins.module_utils._documented_options import CONNECTION
from ansible_collections.blixard.core.plugins.module_utils._maintenance_lock import LOST, ensure
from ansible_collections.blixard.core.plugins.plugin_utils import _heartbeat
from ansible_collections.blixard.core.plugins.plugin_utils._action import ApiAction

RUN_TTL_SECONDS = 60
RENEWALS_PER_TTL = 6
RECONNECT_SECONDS = 5


class ActionModule(ApiAction):
    """Makes the playbook run the default owner, and renews that owner's lock in the background."""

    SPEC = MAINTENANCE_LOCK
    _supports_async = False

    def perform(self, client, params):
        return ensure(client, params, self._task.check_mode)

    def prepare_args(self, args):
        if "owner" in self._task.args:
            return args
        defaults = {"ttl": RUN_TTL_SECONDS} if args.get("state", "acquired") == "acquired" else {}
        return {**defaults, **args, "owner": _run_owner()}

    def run_on_target(self, args, params, task_vars):
        """Keep waiting for the lock while its owner reboots the host on which the module waits."""
        deadline, waited = time.monotonic() + params["lock_timeout"], {}
        while (left := deadline - time.monotonic()) > 0:
            try:
                result = super().run_on_target(dict(args, lock_timeout=left), params, task_vars)
                if "lock" in result or "error" in result:
                    return dict(result, **waited)
            except AnsibleConnectionFailure as error:
                self._display.vv(f"waiting for the host: {error}")
            self._connection._shell.tmpdir = None  # may not survive the reboot
            waited = {"waited": True}
            time.sleep(RECONNECT_SECONDS)
        return dict(super().run_on_target(dict(args, lock_timeout=0), params, task_vars), **waited)

    def run(self, tmp=None, task_vars=None):
        result = super().run(tmp, task_vars)
        lock = result.get("lock")
        if lock and "owner" not in self._task.args and self._needs_heartbeat(lock):
            owner, interval = _run_owner(), lock["ttl_seconds"] / RENEWALS_PER_TTL
            # The time tells the locks of several clusters apart.
            _heartbeat.start(str(lock["acquired_at_ms"]), interval, lambda: self._renew(owner, task_vars))
        return result

    def _needs_heartbeat(self, lock: dict) -> bool:
        return bool(lock["ttl_seconds"]) and self._task.args.get("state") != "released" and not self._task.check_mode

    def _renew(self, owner: str, task_vars: dict) -> bool:
        """Renew the lock over the task's connection, in a forked process. Return whether to continue."""
        connection = {name: value for name, value in self._task.args.items() if name in CONNECTION}
        self._task.args = dict(connection, state="renewed", owner=owner, wait_timeout=0)
        return super().run(None, task_vars).get("error", {}).get("reason") != LOST


def _run_owner() -> str:
    """Return a name that is the same in all tasks of this run, and tells an operator where to find the run."""
    job = os.environ.get("JOB_ID")  # set by AWX
    origin = f"job-{job}" if job else os.environ.get("USER") or "ansible"
    place = re.sub(r"[^A-Za-z0-9@._-]", "-", f"{origin}@{socket.gethostname()}").lstrip("@._-")[:100]
    # Containers repeat host names and process IDs. All workers inherit this random key from the playbook's process.
    unique = hashlib.sha256(multiprocessing.current_process().authkey).hexdigest()[:8]
    return f"{place}:{_heartbeat.playbook_pid()}:{unique}"
