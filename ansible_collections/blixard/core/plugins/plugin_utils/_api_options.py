# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Builds the API connection options for plugins on the controller.

This module must not import Ansible, because ansible-rulebook may run in a Python without it.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils._address import DEFAULT_ENDPOINT
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

UNREACHABLE_CODES = ("unavailable", "deadline_exceeded")
"""Error codes that mean the cluster is unreachable, as opposed to rejecting the request."""


def api_params(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments for `client_for`. An empty option or variable counts as not set.

    :raises ApiError: if the option `token` is empty, and the environment does not replace it.
    """
    if options.get("token") == "" and "BLIXARD_TOKEN" not in os.environ:
        message = "is empty. Without a token, a call on a Unix socket or over SSH runs as an admin. Give a token, or remove the option"
        raise ApiError("invalid_argument", message, field="token")

    def given(name: str) -> str | None:
        value = options.get(name) or ""
        text = ",".join(value) if isinstance(value, list) else str(value)
        return text or os.environ.get(f"BLIXARD_{name.upper()}") or None

    ca_file = given("ca_file")
    return {
        "endpoint": (given("endpoint") or DEFAULT_ENDPOINT).split(","),
        "token": given("token"),
        "ca_file": ca_file and expand_path(ca_file),
        "caller": given("caller"),
        "timeout": options["timeout"],
        "retries": options["retries"],
    }


def expand_path(path: str) -> str:
    """Expand ``~`` and ``$VARIABLE`` in a path, as module options do."""
    return os.path.expanduser(os.path.expandvars(path))
