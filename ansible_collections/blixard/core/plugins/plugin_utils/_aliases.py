# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Replaces aliases with the names of their options, so that the other preparation steps see only one name."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def without_aliases(spec: Mapping, args: Any) -> Any:
    """Return the arguments with each alias renamed, also in suboptions. `spec` is the `argument_spec`.

    :raises ValueError: if an option is given under two names.
    """
    if isinstance(args, (list, tuple)):
        return [without_aliases(spec, item) for item in args]
    if not isinstance(args, Mapping):
        return args
    names = {alias: name for name, option in spec.items() for alias in option.get("aliases", ())}
    result = {}
    for given, value in args.items():
        name = names.get(given, given)
        if name in result:
            raise ValueError(f"{name} is set more than once: {', '.join(spec[name]['aliases'])} is an alias for it")
        suboptions = spec.get(name, {}).get("options")
        result[name] = without_aliases(suboptions, value) if suboptions else value
    return result
