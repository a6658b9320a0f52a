# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Secrets taken out of a task's result, the same with every ansible-core.

ansible-core's own function for it warns in each playbook since 2.22, and is to go.
"""

from __future__ import annotations

HIDDEN = "VALUE_SPECIFIED_IN_NO_LOG_PARAMETER"
PART_HIDDEN = "********"


def secrets_of(argument_spec, params):
    """The values given for options that are not to be logged, the longest first."""
    return sorted(set(_secrets(argument_spec, params)), key=len, reverse=True)


def _secrets(spec, given):
    if isinstance(given, (list, tuple)):
        for item in given:
            yield from _secrets(spec, item)
    elif isinstance(given, dict):
        for name, option in spec.items():
            if option.get("no_log") and isinstance(given.get(name), dict):
                yield from (str(value) for value in given[name].values() if value)
            elif option.get("no_log") and given.get(name):
                yield str(given[name])
            elif "options" in option:
                yield from _secrets(option["options"], given.get(name))


def without_secrets(value, secrets):
    """A copy with each secret in a text replaced."""
    if isinstance(value, dict):
        return {key: without_secrets(inner, secrets) for key, inner in value.items()}
    if isinstance(value, (list, tuple)):
        return [without_secrets(inner, secrets) for inner in value]
    if not isinstance(value, str):
        return value
    if value in secrets:
        return HIDDEN
    for secret in secrets:
        value = value.replace(secret, PART_HIDDEN)
    return value
