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

from ansible import context
from ansible.errors import AnsibleConnectionFailure
from ansible_collections.blixard.core.plugins.module_utils._argspec import MAINTENANCE_LOCK
from ansible_collections.blixard.core.plugins.module_utils._documented_options import CONNECTION
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._maintenance_lock import LOCKED, LOST, ensure
from ansible_collections.blixard.core.plugins.plugin_utils import _heartbeat
from ansible_collections.blixard.core.plugins.plugin_utils._action import ApiAction
from ansible_collections.blixard.core.plugins.plugin_utils._lock_batch import batch_of

RUN_TTL_SECONDS = 60
RENEWALS_PER_TTL = 6
RECONNECT_SECONDS = 5
UNORDERED_STRATEGIES = ("free", "host_pinned")


class ActionModule(ApiAction):
    """Makes the playbook run the default owner, and renews that owner's lock in the background."""

    SPEC = MAINTENANCE_LOCK
    _supports_async = False

    def perform(self, client, params):
        return self._with_batch(params, lambda changes: ensure(client, dict(params, **changes), self._task.check_mode))

    def prepare_args(self, args):
        if "owner" in self._task.args:
            return args
        if context.CLIARGS.get("module_name") and not self._task.check_mode:
            message = "is needed in an ad hoc command, whose own lock would end with the command: add owner=NAME"
            raise ApiError("invalid_argument", message, field="owner")
        defaults = {"ttl": RUN_TTL_SECONDS} if args.get("state", "acquired") == "acquired" else {}
        return {**defaults, **args, "owner": _run_owner()}

    def run_on_target(self, args, params, task_vars):
        return self._with_batch(
            params, lambda changes: self._run_across_reboots(dict(args, **changes), dict(params, **changes), task_vars)
        )

    def _with_batch(self, params, request):
        """Call `request` with the changes to the options that make the quorum check count the whole batch."""
        if not (params["nodes"] and self._other_hosts) or params["state"] == "released":
            return request({})
        strategy = self._task.get_play().strategy
        if strategy.endswith(UNORDERED_STRATEGIES) and params["quorum"] != "ignore":
            message = f"the strategy {strategy} hides which hosts are down together: use linear, or serial: 1"
            raise ApiError("failed_precondition", message)
        with batch_of(self._task._uuid) as batch:
            # Otherwise each host in turn would watch the other owner for a minute.
            if batch.refusal:
                return batch.refusal
            changes = {name: max(0, params[name] - batch.waited_seconds) for name in ("lock_timeout", "wait_timeout")}
            try:
                result = request(dict(changes, keep_nodes=params["keep_nodes"] + batch.granted_nodes(self._other_hosts)))
            except ApiError as error:
                result = error.result()
            if not result.get("failed"):
                batch.note_grant(self._host, params["nodes"])
            elif result.get("error", {}).get("reason") == LOCKED:
                batch.note_refusal(result)
            return result

    def _run_across_reboots(self, args, params, task_vars):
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
        self._host = task_vars.get("inventory_hostname")
        self._other_hosts = [host for host in task_vars.get("ansible_play_batch", ()) if host != self._host]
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
