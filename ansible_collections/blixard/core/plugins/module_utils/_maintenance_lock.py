# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Acquires, renews and releases the maintenance lock."""

from __future__ import annotations

import errno
import socket
import time

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

GET, ACQUIRE = "ClusterService/GetMaintenanceLock", "ClusterService/AcquireMaintenanceLock"
RENEW, RELEASE = "ClusterService/RenewMaintenanceLock", "ClusterService/ReleaseMaintenanceLock"
MEMBERS = "MemberService/ListMembers"
LOCKED, EXPIRED, LOST = "maintenance_locked", "maintenance_lock_expired", "maintenance_lock_lost"
QUORUM_NEEDS_NODE = "quorum_needs_node"
POLL_SECONDS = 1.0
ELECTION_SECONDS = 10.0
"""How long a missing leader counts as an election, and not as a lost quorum."""
WATCHED_TTL_MAX = 600
"""A task does not wait for the expiry of a lock with a longer time to live."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Bring the lock into the requested state, and return the task result."""
    if not params["owner"]:
        raise ApiError("invalid_argument", "is empty: set a name, or omit the option", field="owner")
    rival, started = Rival(), time.monotonic()
    blocked_since, waited = None, False
    while True:
        try:
            return dict(_attempt(client, params, check_mode, rival), waited=waited)
        except ApiError as error:
            now = time.monotonic()
            rival.note_refusal(error.reason, now)
            if error.reason in (LOCKED, EXPIRED):
                blocked_since = None
                keeps_waiting = now - started < params["lock_timeout"] or rival.may_be_gone(now)
            else:
                blocked_since = blocked_since or now
                keeps_waiting = now - blocked_since < params["wait_timeout"]
                if error.code in ("unavailable", "deadline_exceeded"):
                    # An outage during another owner's maintenance is no reason to go ahead.
                    skip_if = () if rival.lock else params["skip_if"]
                    if "no_daemon" in skip_if and _daemon_is_stopped(client):
                        return _skipped(params, "the daemon is not running")
                    if "no_quorum" in skip_if and now - blocked_since >= ELECTION_SECONDS:
                        return _skipped(params, "the node reaches no quorum")
                    keeps_waiting = keeps_waiting or "no_quorum" in skip_if
                elif error.reason != QUORUM_NEEDS_NODE:
                    raise
            if check_mode or not keeps_waiting:
                raise
        waited = True
        time.sleep(POLL_SECONDS)


class Rival:
    """Watches another owner's lock, to tell a live owner from a killed one."""

    def __init__(self) -> None:
        self.lock: dict | None = None
        self._first_seen = self._last_renewed = 0.0
        self._expired_since: float | None = None

    def note_lock(self, lock: dict | None, now: float) -> None:
        if lock != self.lock:
            if self.lock is None:
                self._first_seen = now
            self.lock, self._last_renewed, self._expired_since = lock, now, None

    def note_refusal(self, reason: str, now: float) -> None:
        if reason != EXPIRED:
            self._expired_since = None
        elif self._expired_since is None:
            self._expired_since = now

    def may_be_gone(self, now: float) -> bool:
        """Return whether waiting for the expiry is worthwhile.

        A slow host can deliver several renewals after their run was killed, so only a late renewal proves a live owner.
        The cluster's clock can lag after an election, which delays the expiry.
        """
        if self.lock is None or self._expired_since is not None:
            return True
        ttl = self.lock["ttl_seconds"]
        is_alive = self._last_renewed - self._first_seen >= ttl
        return not is_alive and ttl <= WATCHED_TTL_MAX and now - self._last_renewed < 2 * ttl + ELECTION_SECONDS

    def is_gone(self, now: float) -> bool:
        """Return whether to take over. After a reboot or an outage, a live owner needs time for its next renewal."""
        if self.lock is None or self._expired_since is None:
            return False
        return now - self._expired_since >= min(self.lock["ttl_seconds"], WATCHED_TTL_MAX) / 2


def _attempt(client: Client, params: dict, check_mode: bool, rival: Rival) -> dict:
    voters = [member for member in client.call(MEMBERS, {})["members"] if member["votes"]]
    checks_quorum = params["quorum"] == "keep" or (params["quorum"] == "keep_if_possible" and len(voters) >= 3)
    state, owner, nodes = params["state"], params["owner"], params["nodes"]
    if state == "renewed" and not check_mode:
        before = client.call(RENEW, {"owner": owner})["lock"]
    else:
        before = client.call(GET, {})["lock"]
    own = before if before and before["owner"] == owner else {}
    if state == "released":
        if own:
            client.call(RELEASE, {"owner": owner, "dry_run": check_mode})
        result = _result(before, None if own else before, check_mode)
        if before and not own:
            result["msg"] = f"nothing was released, because {result['description']}. To release that lock, set owner"
        return result
    if state == "renewed" and nodes is None:
        return _result(before, before, check_mode)
    rival.note_lock(None if own else before, time.monotonic())
    if nodes is not None:
        nodes = sorted(set(nodes) | set(params["keep_nodes"]).intersection(own.get("nodes", ())))
    request = {
        "owner": owner,
        "nodes": own.get("nodes", []) if nodes is None else nodes,
        "reason": own.get("reason", "") if params["reason"] is None else params["reason"],
        "ttl_seconds": own.get("ttl_seconds", 0) if params["ttl"] is None else params["ttl"],
        "allow_quorum_loss": not checks_quorum,
        "take_over": check_mode or rival.is_gone(time.monotonic()),
        "dry_run": check_mode,
    }
    return dict(_result(before, client.call(ACQUIRE, request)["lock"], check_mode), acquired=not own)


def _daemon_is_stopped(client: Client) -> bool:
    for endpoint in client.endpoints:
        if endpoint.scheme != "unix":
            return False
        with socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(POLL_SECONDS)
            if probe.connect_ex(endpoint.path) not in (errno.ENOENT, errno.ECONNREFUSED):
                return False
    return True


def _result(before: dict | None, after: dict | None, check_mode: bool) -> dict:
    def settings(lock: dict | None) -> dict | None:
        return lock and {key: lock[key] for key in ("owner", "reason", "nodes", "ttl_seconds")}

    result = change_result("maintenance lock", settings(before), settings(after), check_mode)
    if after:
        nodes = f" for {', '.join(after['nodes'])}" if after["nodes"] else ""
        reason = f" ({after['reason']})" if after["reason"] else ""
        result["description"] = f"{after['owner']} holds the maintenance lock{nodes}{reason}"
    return dict(result, lock=after, acquired=False)


def _skipped(params: dict, cause: str) -> dict:
    if params["state"] != "released":
        return _without_lock(cause)
    message = f"the maintenance lock may still be held, because {cause}"
    advice = f"If `blixard node lock show` lists the lock, run `blixard node lock release {params['owner']}`"
    return dict(_without_lock(cause), msg=message, warnings=[f"{message}. {advice}"])


def _without_lock(cause: str) -> dict:
    message = f"the maintenance lock is not used, because {cause}"
    return {"changed": False, "lock": None, "acquired": False, "waited": False, "msg": message}
