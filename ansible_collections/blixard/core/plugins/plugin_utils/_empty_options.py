# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Treats an empty string, which templates often produce, as an unset option."""

from __future__ import annotations

from collections.abc import Mapping

from ansible_collections.blixard.core.plugins.module_utils._argspec import OFFSITE_COPY
from ansible_collections.blixard.core.plugins.module_utils._vm_fields import CLEARABLE

_EMPTY_IS_A_VALUE = (*CLEARABLE, "content", "reason", "bridge", "subnet", "trunk")
_OFFSITE_NODE = OFFSITE_COPY["argument_spec"]["node"]
"""The only `node` option for which an empty string is a value, which selects any node."""
_SELECTORS = ("name", "version", "tenants", "prefix")
"""Empty values are kept for these options. Dropping them would make a task act on other or more resources."""
_RULE_LISTS = ("ingress", "egress", "remove_ingress", "remove_egress")
"""The suboptions of these options stay as given. Dropping an empty value would make a rule allow more."""


def without_empty(spec: Mapping, args: Mapping) -> dict:
    """Return the arguments without empty strings, also in suboptions. `spec` is the `argument_spec`."""
    result = {}
    for name, value in args.items():
        option = spec.get(name)
        if _has_only_unset_rules(option, value):
            continue
        is_kept = option is None or option.get("required") or name in _EMPTY_IS_A_VALUE + _SELECTORS
        if value != "" or is_kept or option is _OFFSITE_NODE:
            has_suboptions = option and "options" in option and name not in _RULE_LISTS
            result[name] = _without_empty_suboptions(option["options"], value) if has_suboptions else value
    return result


def _has_only_unset_rules(option: Mapping | None, value: object) -> bool:
    """Return whether backup retention rules would turn into `keep: {}`, which removes all rules."""
    rules = (option or {}).get("options", {})
    if "daily" not in rules or not isinstance(value, Mapping) or not value:
        return False
    return all(rule in rules and count in ("", None) for rule, count in value.items())


def _without_empty_suboptions(spec: Mapping, value: object) -> object:
    if isinstance(value, (list, tuple)):
        return [_without_empty_suboptions(spec, item) for item in value]
    return without_empty(spec, value) if isinstance(value, Mapping) else value
