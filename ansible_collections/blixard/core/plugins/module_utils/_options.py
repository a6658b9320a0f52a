# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Translates API field names to the options that set them."""

from __future__ import annotations

import re

from ansible_collections.blixard.core.plugins.module_utils._vm_fields import SPEC_FIELDS

_PARENT = re.compile(r"^(spec|limits|placing|add)\.")
_OPTIONS = {
    **{field: option for option, field in SPEC_FIELDS.items() if field != option},
    "add_labels": "labels",
    "deadline_seconds": "deadline",
    "console_text": "wait_for_console",
    "every_seconds": "every",
    "limit_iops": "iops_limit",
    "limit_mib_per_second": "rate_limit",
    "live_migration": "live",
    "mib_per_second": "limit",
    "on_node": "node",
    "size_mib": "size",
    "stop_timeout_seconds": "stop_timeout",
    "target_node_id": "node",
    "timeout_seconds": "wait_timeout",
    "ttl_seconds": "ttl",
    "vm_name": "name",
    "wait_seconds": "wait_timeout",
}
_PLAIN_WORDS = {"conditions": "wait_for", "pins": "pinned", "prefetch": "prefetched"}
"""Translated only as a field name, because in a message these may be ordinary words."""
# The name of a quota keeps its suffix, such as _mib, which is the unit of the amounts that follow.
_IN_TEXT = re.compile(r"(?<!\S)(?<!quota )(?:spec\.)?({0})\b".format("|".join(_OPTIONS)))


def option_of(field: str) -> str:
    """Return the option for an API field, such as ``disks[0].size`` for ``spec.disks[0].size_mib``."""
    field = re.sub(r"^remove\.", "remove_", _PARENT.sub("", field))
    if "labels." in field or field.startswith("metadata."):  # the rest is the user's own key
        return field
    names = {**_OPTIONS, **_PLAIN_WORDS}
    return re.sub(r"\w+", lambda word: names.get(word[0], word[0]), field)


def with_options(message: str) -> str:
    """Replace field names with option names in an API message."""
    return _IN_TEXT.sub(lambda found: _OPTIONS[found[1]], message)
