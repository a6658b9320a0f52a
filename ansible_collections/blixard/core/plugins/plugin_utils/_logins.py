# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""What of a VM's logins is done on the controller: key files are read, passwords are hashed."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from datetime import date
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils import _public_keys, _saved_text
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._vm_user_data import keys_of, password_hash

FILE_BYTES_MAX = 1 << 20

Find = Callable[[str, str], str]
"""From an option and a path to the file on the controller."""


def of_vm(args: Mapping, find: Find, within: str = "") -> dict:
    """The options of one VM, with keys in place of their files and a hash for the password.

    :raises ApiError: naming the option.
    """
    if args.get("state") == "absent":  # a VM can go when its key's file has gone
        return {name: value for name, value in args.items() if name not in ("password", "ssh_keys")}
    result = _with_keys(args, find, within)
    password, field = args.get("password"), within + "password"
    if isinstance(password, (int, float, date, list, Mapping)):
        # YAML makes 83 of 0123, and true of yes: nobody could log in.
        raise ApiError("invalid_argument", "YAML did not read it as a text: quote it", field=field)
    if password is not None:
        password = str(password)
        if _saved_text.is_in_typographic_quotes(password):
            message = "it stands in typographic quotes, which would be a part of it: write straight ones"
            raise ApiError("invalid_argument", message, field=field)
        result["password"] = password_hash(password, result, field)
    return result


def of_vms(args: Mapping, find: Find) -> dict:
    """The same for blixard_vms. A default password becomes a hash for each VM."""
    result, inherited = dict(args), None
    if isinstance(args.get("defaults"), Mapping):
        result["defaults"] = _with_keys(args["defaults"], find, "defaults.")
        inherited = result["defaults"].pop("password", None)
    if isinstance(args.get("vms"), (list, tuple)):
        result["vms"] = [
            of_vm(_with_password(item, inherited), find, f"vms[{at}].") if isinstance(item, Mapping) else item
            for at, item in enumerate(args["vms"])
        ]
    return result


def _with_password(item: Mapping, inherited: Any) -> Mapping:
    return dict(item, password=inherited) if item.get("password") is None else item


def _with_keys(args: Mapping, find: Find, within: str) -> dict:
    given = args.get("ssh_keys")
    if isinstance(given, str):
        given = [given]  # Ansible would cut it at each comma
    if not isinstance(given, (list, tuple)):
        return dict(args)
    keys = [key for at, one in enumerate(given) for key in _keys(str(one), find, f"{within}ssh_keys[{at}]")]
    return dict(args, ssh_keys=keys)


def _keys(given: str, find: Find, field: str) -> list[str]:
    if _public_keys.is_key(given) or not given.strip():
        return keys_of(given, field)
    path = find(field, os.path.expanduser(given))
    try:
        with open(path, "rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            raise ApiError("invalid_argument", f"{path} is too large for keys: at most 1 MiB", field=field)
        return _public_keys.read(_saved_text.decode(data))
    except OSError as error:
        raise ApiError("invalid_argument", f"{path}: {error.strerror}", field=field) from error
    except (_saved_text.NotText, _public_keys.PublicKeyError) as error:
        raise ApiError("invalid_argument", f"{path}: {error}", field=field) from None
