# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Finds the secrets among a task's options, for `without_secrets` to hide."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._redaction import url_secrets


def secrets_of(argument_spec, params):
    """Return the values of no_log options and the secret parts of URLs, longest first."""
    return sorted({*_secrets(argument_spec, params), *url_secrets(params)}, key=len, reverse=True)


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
