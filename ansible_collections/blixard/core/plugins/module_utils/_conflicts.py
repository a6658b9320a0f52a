# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Repeats a declarative request that has lost against other writers."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

ATTEMPTS = 3


def call_despite_conflicts(client: Client, method: str, request: dict) -> dict:
    """Call a method, and retry as a new request after a conflict with another writer."""
    for _attempt in range(ATTEMPTS - 1):
        try:
            return client.call(method, request)
        except ApiError as error:
            if error.code != "conflict":
                raise
    return client.call(method, request)
