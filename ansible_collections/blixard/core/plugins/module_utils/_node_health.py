# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Reads the health of a node, and waits until it is no worse than a baseline."""

from __future__ import annotations

import time

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._health_comparison import describe, regressions
from ansible_collections.blixard.core.plugins.module_utils._host_health import inspect
from ansible_collections.blixard.core.plugins.module_utils._nodes import HEALTH, LIST, MEMBERS

POLL_SECONDS = 2.0


def info(client, params):
    """Return the node's health, and the regressions that remain at the end of the wait.

    :raises ApiError: deadline_exceeded if the cluster has no current reports of the node.
    """
    name, baseline, started = params["name"], params["baseline"], time.monotonic()
    if baseline is not None and (baseline.get("node") != name or {"components", "deletable", "problems", "omitted"} - set(baseline)):
        raise ApiError("invalid_argument", "baseline is not the health of node " + name, field="baseline")
    while True:
        elapsed = time.monotonic() - started
        is_last = elapsed >= params["wait_timeout"]
        try:
            if baseline and params["scope"] == "host" and _runs_vms(client, name):
                _require_reports_within(client, elapsed)
            health = describe(name, _read_reports(client, name), params["findings"])
            if params.get("inspect_host"):
                health["host"] = inspect()
        except ApiError as error:
            if is_last or error.code not in ("unavailable", "deadline_exceeded"):
                raise
        else:
            found = regressions(baseline, health, params["scope"], params["accept"]) if baseline else []
            # The findings of doctor are an argument, so they cannot improve during the wait.
            if is_last or not found or any(item["id"].startswith("doctor") for item in found):
                message = "; ".join("{id}: {message}".format(**item) for item in found)
                return {"changed": False, "health": health, "regressions": found, "msg": message or "no regressions"}
        time.sleep(POLL_SECONDS)


def _runs_vms(client, name):
    for member in client.call(MEMBERS, {})["members"]:
        if member["name"] == name:
            return not member.get("witness")
    raise ApiError("not_found", "there is no node " + name, field="name")


def _require_reports_within(client, seconds):
    """A node reports only changes, so the cluster shows the state from before a reboot until the first checks end."""
    if not 0 < client.call(HEALTH, {})["report_age_ms"] <= seconds * 1000:
        message = "the node has not finished checking its networks, pools and devices: see 'journalctl -u blixardd' on its host"
        raise ApiError("deadline_exceeded", message)


def _read_reports(client, name):
    runs_vms = _runs_vms(client, name)

    def read(method, key, **request):
        return client.call(method, request)[key] if runs_vms else []

    problems = client.call("ProblemService/ListProblems", {})
    return {
        "problems": problems["problems"],
        "omitted": problems["omitted"],
        "nodes": read(LIST, "nodes"),
        "networks": read("NetworkService/ListNetworks", "networks"),
        "pools": read("PoolService/ListPools", "pools"),
        "stores": read("VmService/ListVmBackupStores", "stores", node=name),
        "leases": read("ClusterService/GetHaStatus", "nodes"),
        "devices": read("DeviceService/ListDevices", "devices", node=name),
    }
