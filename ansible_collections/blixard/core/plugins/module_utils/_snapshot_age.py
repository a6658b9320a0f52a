# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Compares the age of a snapshot with the option `max_age`."""

from __future__ import annotations

from typing import NamedTuple

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._nodes import HEALTH
from ansible_collections.blixard.core.plugins.module_utils._text import seconds

UNITS = (("days", 86400), ("h", 3600), ("min", 60))


class Age(NamedTuple):
    text: str
    is_too_old: bool


def max_age_seconds(params: dict) -> int | None:
    """Return the value of `max_age`, or None if the option is omitted."""
    if params["max_age"] is None:
        return None
    if params["state"] not in ("present", "reverted"):
        raise ApiError("invalid_argument", "requires state=present or state=reverted", field="max_age")
    limit = seconds("max_age", params["max_age"])
    if not limit:
        raise ApiError("invalid_argument", "must be above 0. Omit the option to accept any age", field="max_age")
    return limit


def age_of(client: Client, snapshot: dict | None, max_age: int | None) -> Age | None:
    """Return the age of a complete snapshot by the cluster's clock, which wrote the creation time."""
    if snapshot is None or snapshot["state"] != "ready":
        return None
    age = max(0, client.call(HEALTH, {})["now_ms"] - snapshot["created_at_ms"]) / 1000
    unit, length = next((unit for unit in UNITS if age >= 2 * unit[1]), ("s", 1))
    return Age(f"{age / length:.0f} {unit}", max_age is not None and age > max_age)
