# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Prepares a VM's login options on the controller: reads key files and hashes passwords."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from datetime import date
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils import _public_keys, _text_files
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._vm_user_data import parse_keys, password_hash

FILE_BYTES_MAX = 1 << 20

FileFinder = Callable[[str, str], str]
"""Maps an option name and a path to the file on the controller."""


def prepare_vm_login(args: Mapping, find: FileFinder, within: str = "") -> dict:
    """Return one VM's options with key files replaced by their keys, and the password by its hash.

    :raises ApiError: naming the invalid option.
    """
    if args.get("state") == "absent":  # deleting a VM must not require its key file
        return {name: value for name, value in args.items() if name not in ("password", "ssh_keys")}
    result = _with_keys(args, find, within)
    password, field = args.get("password"), within + "password"
    if isinstance(password, (int, float, date, list, Mapping)):
        # YAML reads 0123 as 83 and yes as true, so the password would not be the intended text.
        raise ApiError("invalid_argument", "YAML did not parse the value as a string: quote it", field=field)
    if password is not None:
        password = str(password)
        if _text_files.is_in_typographic_quotes(password):
            message = "the typographic quotes would become part of the password: use straight quotes"
            raise ApiError("invalid_argument", message, field=field)
        result["password"] = password_hash(password, result, field)
    return result


def prepare_vms_logins(args: Mapping, find: FileFinder) -> dict:
    """Like `prepare_vm_login`, for blixard_vms. A default password is hashed separately for each VM."""
    result, inherited = dict(args), None
    if isinstance(args.get("defaults"), Mapping):
        result["defaults"] = _with_keys(args["defaults"], find, "defaults.")
        inherited = result["defaults"].pop("password", None)
    if isinstance(args.get("vms"), (list, tuple)):
        result["vms"] = [
            prepare_vm_login(_with_password(item, inherited), find, f"vms[{at}].")
            if isinstance(item, Mapping)
            else item
            for at, item in enumerate(args["vms"])
        ]
    return result


def _with_password(item: Mapping, inherited: Any) -> Mapping:
    return dict(item, password=inherited) if item.get("password") is None else item


def _with_keys(args: Mapping, find: FileFinder, within: str) -> dict:
    given = args.get("ssh_keys")
    if isinstance(given, str):
        given = [given]  # Ansible would split the string at commas
    if not isinstance(given, (list, tuple)):
        return dict(args)
    keys = [key for at, entry in enumerate(given) for key in _read_keys(str(entry), find, f"{within}ssh_keys[{at}]")]
    return dict(args, ssh_keys=keys)


def _read_keys(given: str, find: FileFinder, field: str) -> list[str]:
    if _public_keys.is_key(given) or not given.strip():
        return parse_keys(given, field)
    path = find(field, os.path.expanduser(given))
    try:
        with open(path, "rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            raise ApiError("invalid_argument", f"{path} is too large for a key file: the maximum is 1 MiB", field=field)
        return _public_keys.read(_text_files.decode(data))
    except OSError as error:
        raise ApiError("invalid_argument", f"{path}: {error.strerror}", field=field) from error
    except (_text_files.NotText, _public_keys.PublicKeyError) as error:
        raise ApiError("invalid_argument", f"{path}: {error}", field=field) from None
