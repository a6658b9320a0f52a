# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Writes a task's mapping as YAML or JSON with the same values, or refuses it.

Errors name the place of a value, but never the value, which may be secret.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping, Sequence, Set
from datetime import date, datetime

import yaml
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._first_boot import is_mime

CLOUD_CONFIG = "#cloud-config\n"


def untagged(value, field=""):
    """Return a value without Ansible's metadata, such as its origin or vault tag.

    :raises ApiError: for a type that YAML does not have.
    """
    if value is None:
        return None
    if isinstance(value, (bytes, bytearray)):
        return bytes(bytearray(value))
    if hasattr(value, "casefold"):  # A string from a vault has the methods of `str`, but another type.
        return "".join(str(value))
    for kind in (bool, int, float):
        if isinstance(value, kind):
            return kind(value)
    if isinstance(value, date):
        return (datetime if isinstance(value, datetime) else date).fromisoformat(value.isoformat())
    if isinstance(value, Mapping):
        return {untagged(key, field): untagged(item, f"{field}.{key}") for key, item in value.items()}
    if isinstance(value, Set):
        return {untagged(item, field) for item in value}
    if isinstance(value, Sequence):
        return [untagged(item, f"{field}[{at}]") for at, item in enumerate(value)]
    raise _refusal(field, f"a value of type {type(value).__name__} cannot be written to a file. Convert it to a string")


def first_boot_document(name, value, field):
    """Return the text for a non-string value of the option `user_data` or `network_config`."""
    value = untagged(value, field)
    if isinstance(value, str):
        return value
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            raise _refusal(field, "must be text in UTF-8") from None
    if not isinstance(value, dict):
        raise _refusal(field, "must be a string or a mapping")
    if name == "user_data" and "ignition" in value:
        # Ignition reads JSON, which allows no leading comment.
        return json.dumps(_for_json(value, field), sort_keys=True)
    text = _yaml(value)
    return CLOUD_CONFIG + text if name == "user_data" and not _is_talos(value) else text


def json_document(value, field):
    """Return a mapping or a list as JSON."""
    return json.dumps(_for_json(untagged(value, field), field))


def _yaml(value):
    # Sort keys and never wrap lines, so that equal mappings give equal text.
    def dump(document, *, allow_unicode):
        return yaml.safe_dump(document, allow_unicode=allow_unicode, sort_keys=True, width=float("inf"))

    readable, escaped = dump(value, allow_unicode=True), dump(value, allow_unicode=False)
    # PyYAML writes some Unicode line breaks in a way that it reads as spaces. And cloud-init passes a text that
    # mentions a MIME version through a mail parser, which preserves only ASCII.
    is_safe = not is_mime(readable) and dump(yaml.safe_load(readable), allow_unicode=False) == escaped
    return readable if is_safe else escaped


def _is_talos(value):
    """Return whether a mapping is a Talos configuration. Talos discards user-data that has cloud-init's header."""
    is_machine_config = value.get("version") == "v1alpha1" and ("machine" in value or "cluster" in value)
    return is_machine_config or (value.get("apiVersion") == "v1alpha1" and "kind" in value)


def _for_json(value, field):
    """Return an untagged value with only JSON's types."""
    if isinstance(value, dict):
        result = {_json_key(key, field): _for_json(item, f"{field}.{key}") for key, item in value.items()}
        if len(result) < len(value):
            raise _refusal(field, "two keys are the same string in JSON")
        return result
    if isinstance(value, list):
        return [_for_json(item, f"{field}[{at}]") for at, item in enumerate(value)]
    if isinstance(value, datetime):
        raise _refusal(field, "JSON has no timestamps. Quote the value")
    if isinstance(value, date):
        return value.isoformat()  # YAML has only this spelling for a date.
    if isinstance(value, bytes):
        raise _refusal(field, "JSON has no binary data. Give a string, for example in base64")
    if isinstance(value, set):
        raise _refusal(field, "JSON has no sets. Give a list")
    if isinstance(value, float) and not math.isfinite(value):
        raise _refusal(field, "JSON has only finite numbers. Quote the value")
    return value


def _json_key(key, field):
    key = _for_json(key, field)
    if type(key) not in (str, int):
        raise _refusal(field, f"YAML has read a key as {json.dumps(key)}, but JSON needs a string. Quote the key")
    return str(key)


def _refusal(field, message):
    return ApiError("invalid_argument", message, field=field)
