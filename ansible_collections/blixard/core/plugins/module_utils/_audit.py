# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Reads and verifies the audit log."""

from __future__ import annotations

import time
from collections import deque
from typing import Iterator

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, seconds

IDLE_TIMEOUT_SECONDS = 300.0
"""Idle timeout. A node may read its entire log before the first record matches."""


def info(client: Client, params: dict) -> dict:
    """Return the newest records that match all filters.

    :raises ApiError: if verification finds a broken chain.
    """
    if params["limit"] < 1:
        raise ApiError("invalid_argument", "must be 1 or more", field="limit")
    request = {option: params[option] or "" for option in ("vm", "tenant", "method", "result")}
    request["principal"] = params["who"] or ""
    for option in ("since", "until"):
        if params[option]:
            request[f"{option}_ms"] = max(1, int((time.time() - seconds(option, params[option])) * 1000))

    def collect(items: Iterator[dict]) -> dict:
        events: deque = deque(maxlen=params["limit"])
        matched, unread = 0, []
        for item in items:
            if item["event"]["chain"]:
                matched += 1
                events.append(item["event"])
            else:  # a placeholder for an unreachable node
                unread.append(item["event"]["resource"].partition("/")[2])
        return {"changed": False, "events": list(events), "matched": matched, "unread_nodes": unread}

    with map_error_fields({"principal": "who", "since_ms": "since", "until_ms": "until"}):
        result = client.stream("AuditService/ListAuditEvents", request, collect, IDLE_TIMEOUT_SECONDS)
    result["msg"] = format_count(result["matched"], "record")
    if result["matched"] > params["limit"]:
        result["msg"] += f", of which the newest {params['limit']} are returned"
    result["warnings"] = [
        f"node {node} did not respond, so the calls that it denied are missing" for node in result["unread_nodes"]
    ]
    if params["verify"]:
        result["chains"] = client.call("AuditService/VerifyAudit", {}, max(client.timeout, IDLE_TIMEOUT_SECONDS))[
            "chains"
        ]
        for chain in result["chains"]:
            if chain["problem"]:
                message = f"audit log verification failed: {chain['name']}: {chain['problem']}"
                raise ApiError("failed_precondition", message).with_partial(result)
    return result
