# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Events of a Blixard cluster, for ansible-rulebook."""

from __future__ import annotations

DOCUMENTATION = r"""
short_description: Receive the events of a Blixard cluster
version_added: "0.9.0"
description:
  - Follows the cluster's stream of changes, and passes each event to the rules as C(event.blixard).
  - The source polls instead if a policy denies C(Watch).
  - The source retries while the cluster is unreachable, and exits if the cluster rejects a request.
options:
  types:
    description:
      - The event types to receive. The default is all types.
      - V(vm_state), V(node_state), V(vm_unprotected) and V(vm_waiting) require the viewer role. The
        other types require the auditor or admin role.
    type: list
    elements: str
    choices: [change, gap, disk_failed, vm_state, node_state, lease_expired, failover, crash_restart, vm_unprotected, vm_waiting]
  after_index:
    description: >-
      Start after the event with this C(index). V(0) replays the entire audit log. By default, only
      new events are received.
    type: int
  index_file:
    description: File that stores the index across restarts. If the file exists, O(after_index) is ignored.
    type: str
  interval:
    description: Seconds between retries, and between polls if a policy denies C(Watch).
    type: float
    default: 5.0
  endpoint:
    description: >-
      API endpoints, in the same format as for the modules. The default is E(BLIXARD_ENDPOINT), or
      the local socket.
    type: list
    elements: str
  token:
    description: API token. V(https://) endpoints require it, and it applies on every endpoint. By default E(BLIXARD_TOKEN).
    type: str
  ca_file:
    description: PEM file with the cluster's CA certificate. The default is E(BLIXARD_CA_FILE).
    type: str
  caller:
    description: Caller name to record in the cluster's audit log. The default is E(BLIXARD_CALLER).
    type: str
  timeout:
    description: Timeout in seconds for one API call.
    type: float
    default: 30.0
"""

EXAMPLES = r"""
- blixard.core.events:
    types: [vm_state, disk_failed]
    index_file: ~/.local/state/blixard/events.json
"""

import asyncio
import logging
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

# ansible-rulebook runs this file by its path, without Ansible's loader for collections.
sys.path.insert(0, str(Path(__file__).absolute().parents[7]))
try:
    from ansible_collections.blixard.core.plugins.module_utils._client import Client
    from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
    from ansible_collections.blixard.core.plugins.plugin_utils._api_options import (
        UNREACHABLE_CODES,
        api_params,
        expand_path,
    )
    from ansible_collections.blixard.core.plugins.plugin_utils._events import TYPES
    from ansible_collections.blixard.core.plugins.plugin_utils._follower import Follower
    from ansible_collections.blixard.core.plugins.plugin_utils._position import Position, load, save
    from ansible_collections.blixard.core.plugins.plugin_utils._watcher import View, Watcher
finally:
    del sys.path[0]

OPTIONS = ("types", "after_index", "index_file", "interval", "endpoint", "token", "ca_file", "caller", "timeout")
WATCH_RETRY_SECONDS = 600
"""How long to poll a cluster that refused Watch before trying again, since its policies may have changed."""

_log = logging.getLogger("blixard.core.events")


async def main(queue: asyncio.Queue, args: dict[str, Any]) -> None:
    """Puts events into the queue until it is cancelled.

    :raises ValueError: for a wrong option.
    :raises ApiError: if the cluster refuses a call.
    """
    if unknown := sorted(args.keys() - OPTIONS):
        raise ValueError(f"unknown option {', '.join(unknown)}; use {', '.join(OPTIONS)}")
    args = {"interval": 5, "timeout": 30} | {name: value for name, value in args.items() if value not in ("", None)}
    interval = _number(args, "interval", float, least=0.05)
    after = Position("", _number(args, "after_index", int, least=0)) if "after_index" in args else None
    file = Path(expand_path(args["index_file"])) if "index_file" in args else None
    saved = load(file) if file else None
    # Not `client_for`: two sources would share its connection from two threads.
    params = api_params(dict(args, timeout=_number(args, "timeout", float, least=0.1), retries=0))
    client = Client(params.pop("endpoint"), **params)
    watcher = Watcher(client, _types(args), saved or after)
    views = _Views(client, watcher.needs_vms, interval)
    try:
        wait = False
        while True:
            for event in await _next_events(watcher, views, interval, wait):
                await queue.put({"blixard": event})
            if file and watcher.position != saved:
                saved = watcher.position
                await asyncio.to_thread(save, file, saved)
            wait = not watcher.has_backlog
    finally:
        views.close()


class _Views:
    """Supplies views of the cluster from a Watch stream, if the policies allow one."""

    def __init__(self, client: Client, with_vms: bool, interval: float) -> None:
        self._client, self._with_vms, self._interval = client, with_vms, interval
        self._follower: Follower | None = None
        self._poll_until = time.monotonic()

    async def next(self, wait: bool) -> View | None:
        """Return the newest view, or None if the caller must poll. With `wait`, wait for a change or the interval."""
        if time.monotonic() < self._poll_until:
            await asyncio.sleep(self._interval if wait else 0)
            return None
        self._follower = self._follower or Follower(self._client.for_thread(), self._with_vms)
        try:
            return await self._follower.view(wait)
        except ApiError as error:
            self._follower = None
            # A policy may allow only the list methods.
            if error.code != "permission_denied":
                raise
            self._poll_until = time.monotonic() + WATCH_RETRY_SECONDS
            return None

    def close(self) -> None:
        if self._follower is not None:
            self._follower.close()


async def _next_events(watcher: Watcher, views: _Views, interval: float, wait: bool) -> list[dict[str, Any]]:
    """Return the new events, retrying while the cluster is unreachable."""
    warned = False
    while True:
        try:
            events = await asyncio.to_thread(watcher.poll, await views.next(wait and not warned))
        except ApiError as error:
            if error.code not in UNREACHABLE_CODES and not error.transient:
                raise
            if not warned:
                _log.warning("blixard: the cluster is unreachable; retrying every %g s: %s", interval, error)
            warned = True
            await asyncio.sleep(max(interval, error.retry_after or 0))
        else:
            if warned:
                _log.warning("blixard: the cluster is reachable again")
            return events


def _types(args: dict[str, Any]) -> list[str]:
    types = args.get("types", list(TYPES))
    if not isinstance(types, list) or not types or any(one not in TYPES for one in types):
        raise ValueError(f"types: must be a list of one or more of {', '.join(TYPES)}")
    return types


def _number(args: dict[str, Any], name: str, convert: Callable[[Any], Any], least: float) -> Any:
    problem = ValueError(f"{name}: must be a number of at least {least:g}, not {args[name]!r}")
    try:
        number = convert(args[name])
    except (TypeError, ValueError):
        raise problem from None
    if number < least:
        raise problem
    return number
