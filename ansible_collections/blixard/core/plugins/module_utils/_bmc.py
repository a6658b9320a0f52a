# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages the BMC of a node."""

from __future__ import annotations

import hashlib

from ansible_collections.blixard.core.plugins.module_utils._change import change_result, reset_warnings
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import password_text

SETTINGS = (
    *("agent", "address", "port", "username", "system_uri"),
    *("ca_certificate", "insecure", "cipher_suite", "power_off"),
)
WAIT_SECONDS_MAX = 600.0
WAIT_MARGIN_SECONDS = 10.0
"""Added to the client's timeout, so that the daemon's own timeout expires first."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the requested BMC and return the task result.

    :raises ApiError: if an API call fails, or if the BMC fails its check.
    """
    name = params["name"]
    subject = f"BMC of {name}"
    old = next((bmc for bmc in client.call("NodeService/ListNodeBmcs", {})["bmcs"] if bmc["node"] == name), None)
    before = old and _diff_fields(old)
    if params["state"] == "absent":
        if old and not check_mode:
            client.call("NodeService/DeleteNodeBmc", {"name": name})
        return dict(change_result(subject, before, None, check_mode), bmc=None)
    request = {
        "name": name,
        "settings": {key: params[key] for key in SETTINGS if params[key] is not None},
        "password": password_text(params["password"]),
        "dry_run": check_mode,
    }
    try:
        reply = client.call("NodeService/SetNodeBmc", request)
    except ApiError as error:
        if check_mode and error.code == "not_found":
            return dict(error.check_mode_result(subject), bmc=None)
        raise
    after = _diff_fields(reply["bmc"], "(new)" if reply["password_changed"] else "(stored)")
    result = dict(change_result(subject, before, after, check_mode), bmc=reply["bmc"])
    if before:
        lost = [option for option in SETTINGS if params[option] is None and before[option] != after[option]]
        result["warnings"] = reset_warnings(subject, lost)
    if params["wait"] and not check_mode and reply["bmc"]["state"] != "verified":
        try:
            _check(client, params, result)
        except ApiError as error:
            raise error.with_partial(result)
    return result


def _check(client: Client, params: dict, result: dict) -> None:
    """Run the cluster's check of the BMC, and store the BMC's new state in `result`."""
    seconds = min(params["wait_timeout"], WAIT_SECONDS_MAX)
    request = {"name": params["name"], "timeout_seconds": seconds}
    bmc = result["bmc"] = client.call("NodeService/CheckNodeBmc", request, seconds + WAIT_MARGIN_SECONDS)["bmc"]
    if bmc is None:
        raise ApiError("not_found", "the BMC was removed while the task was waiting", field="name")
    if bmc["state"] != "verified":
        raise ApiError("failed_precondition", "the BMC of {node} has the state {state}: {message}".format(**bmc))


def _diff_fields(bmc: dict, password: str = "(stored)") -> dict:
    """Return the settings for a diff, with a hash in place of the long certificate."""
    certificate = bmc["settings"]["ca_certificate"]
    digest = certificate and "sha256:" + hashlib.sha256(certificate.encode()).hexdigest()[:16]
    return dict(bmc["settings"], ca_certificate=digest, password=password)
