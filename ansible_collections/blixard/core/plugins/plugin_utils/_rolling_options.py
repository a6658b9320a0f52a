# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Converts the variables of the role rolling_migration, which extra variables and surveys give as strings."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection
from dataclasses import fields
from typing import Any

from ansible.module_utils.common.validation import check_type_bool, check_type_float, check_type_int
from ansible_collections.blixard.core.plugins.filter.as_list import as_list
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Options

HOOKS = ("upgrade_tasks", "reboot_check_tasks", "before_tasks", "drained_tasks", "after_tasks")
_SCALARS: dict[str, Callable[[Any], Any]] = {"bool": check_type_bool, "int": check_type_int, "float": check_type_float}


def read_options(variable: Callable[[str], Any], names: Collection[str] = ()) -> Options:
    """Return the options, or only the named ones. `variable` returns None for a variable that is not set."""
    values: dict[str, Any] = {}
    for option in fields(Options):
        value = variable(f"blixard_{option.name}") if not names or option.name in names else None
        if value is None:
            continue
        if str(option.type).startswith("list"):
            values[option.name] = [str(item) for item in as_list(value, "command" if option.name.endswith("_command") else "str")]
        elif option.name in HOOKS:
            values[option.name] = os.path.realpath(value) if value else ""
        else:
            values[option.name] = _SCALARS.get(str(option.type), str)(value)
    return Options(**values)
