# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Deletes the snapshots of a VM that no retention rule keeps."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils import _snapshot
from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._nodes import HEALTH
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, seconds


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the `state` of blixard_vm_snapshot, then the rules of `keep`, and return the task result.

    :raises ApiError: with the result so far in `partial`.
    """
    if params["keep"] is None:
        return dict(_snapshot.ensure(client, params, check_mode), pruned=[])
    last, within_ms = _rules(params)
    result = {"changed": False, "snapshot": None, "vm": None, "msg": "", "pruned": []}
    try:
        if params["state"] == "present":
            result.update(_take(client, params, check_mode, result))
        before, ready = _candidates(client, params, result, check_mode)
        before = result["pruned"] + before
        now_ms = client.call(HEALTH, {})["now_ms"]  # the cluster's clock wrote the creation times
        for name in expired(ready, last, within_ms, now_ms):
            if name != params["snapshot"]:
                _delete(client, params, name, check_mode, result)
    except ApiError as error:
        raise error.with_partial(result)
    if result["pruned"]:
        after = [snapshot["name"] for snapshot in ready if snapshot["name"] not in result["pruned"]]
        texts = ("".join(f"- {name}\n" for name in names) for names in (before, after))
        result["diff"] = diff(f"snapshots of vm {params['name']}", *texts)
    summary = f"{format_count(len(result['pruned']), 'old snapshot')} {'would be deleted' if check_mode else 'deleted'}"
    return dict(result, msg="; ".join(filter(None, (result["msg"], summary))))


def _take(client: Client, params: dict, check_mode: bool, result: dict) -> dict:
    """Take the new snapshot. Old snapshots are deleted first only while a limit prevents the new one."""
    while True:
        try:
            return _snapshot.ensure(client, params, check_mode)
        except ApiError as error:
            if error.code != "resource_exhausted" or error.retry_after:  # A rate limit ends by itself.
                raise
            name = _dispensable(client, params, is_at_count_limit=error.field == "snapshot")
            if name is None:
                error.message += ". The rules of keep allow no further deletion before the new snapshot exists"
                raise
        if check_mode:
            return {"changed": True, "msg": f"snapshot {params['snapshot']} of {params['name']} would be taken"}
        _delete(client, params, name, check_mode, result)


def _dispensable(client: Client, params: dict, is_at_count_limit: bool) -> str | None:
    """Return the oldest snapshot that may be deleted before the new one exists. The newest always stays."""
    last, within_ms = _rules(params)
    ready = _covered(client.call(_snapshot.LIST, {"name": params["name"]})["snapshots"], params)
    # At the limit on their number, one deletion surely makes room, so the new snapshot already counts as kept.
    if is_at_count_limit and params["snapshot"].startswith(params["keep"]["prefix"] or ""):
        last -= 1
    return next(iter(expired(ready, max(last, 1), within_ms, client.call(HEALTH, {})["now_ms"])), None)


def _delete(client: Client, params: dict, name: str, check_mode: bool, result: dict) -> None:
    _snapshot.ensure(client, dict(params, snapshot=name, state="absent", max_age=None), check_mode)
    result["pruned"].append(name)
    result["changed"] = True


def _covered(listed: list[dict], params: dict) -> list[dict]:
    """Return the complete snapshots that the rules cover, oldest first."""
    prefix = params["keep"]["prefix"] or ""
    # The API lists snapshots in the order of their creation, which holds even if a clock was set back.
    return [found for found in listed if found["state"] == "ready" and found["name"].startswith(prefix)]


def expired(snapshots: list[dict], last: int, within_ms: int, now_ms: int) -> list[str]:
    """Return the names of the snapshots that neither rule keeps. `snapshots` is ordered from oldest to newest."""
    older = snapshots[: max(0, len(snapshots) - last)]
    return [old["name"] for old in older if not within_ms or now_ms - old["created_at_ms"] > within_ms]


def _rules(params: dict) -> tuple[int, int]:
    """Return the count and the age in milliseconds to keep. 0 means that the rule is not set."""
    keep = params["keep"]
    if params["state"] not in ("present", "pruned"):
        raise ApiError("invalid_argument", "requires state=present or state=pruned", field="keep")
    if params["state"] == "pruned" and params["max_age"] is not None:
        raise ApiError("invalid_argument", "is not a retention rule. Use keep.within", field="max_age")
    if not params["wait"]:
        message = "requires wait=true, because old snapshots are deleted one at a time after the new one is complete"
        raise ApiError("invalid_argument", message, field="keep")
    if keep["prefix"] == "":
        message = "is empty. Omit the option to apply the rules to all snapshots"
        raise ApiError("invalid_argument", message, field="keep.prefix")
    last, within = keep["last"] or 0, seconds("keep.within", keep["within"] or "0")
    if last < 0:
        raise ApiError("invalid_argument", "must not be negative", field="keep.last")
    if not last and not within:
        raise ApiError("invalid_argument", "would delete every snapshot. Set last or within above 0", field="keep")
    return last, within * 1000


def _candidates(client: Client, params: dict, result: dict, check_mode: bool) -> tuple[list[str], list[dict]]:
    """Return the complete snapshots that the rules cover, oldest first: names before the task, and current records."""
    try:
        listed = client.call(_snapshot.LIST, {"name": params["name"]})["snapshots"]
    except ApiError as error:
        if not check_mode:
            raise
        result["warnings"] = error.check_mode_result(params["name"])["warnings"]
        listed = []
    ready = _covered(listed, params)
    new = params["snapshot"] if result["changed"] else None
    before = [found["name"] for found in ready if found["name"] != new]
    if new and check_mode and new.startswith(params["keep"]["prefix"] or ""):
        ready.append({"name": new, "created_at_ms": float("inf")})
    return before, ready
