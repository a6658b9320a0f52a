# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Builds cloud-init user-data from the options user, ssh_keys, password, packages and user_data."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from ansible_collections.blixard.core.plugins.module_utils import _first_boot, _passwords, _public_keys
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError


def with_user_data(params: dict) -> dict:
    """Return the options with all four merged into `user_data`.

    :raises ApiError: naming the invalid option.
    """
    if params["state"] == "absent":
        return params
    keys = [key for at, text in enumerate(params["ssh_keys"] or ()) for key in parse_keys(text, f"ssh_keys[{at}]")]
    with _convert_errors("packages"):
        packages = _first_boot.package_names(params["packages"] or ())
    with _convert_errors("user"):
        user = _first_boot.user_name(params["user"] or "")
    if not user and not keys and not params["password"] and not packages:
        return params
    hashed = password_hash(params["password"], params) if params["password"] else ""
    with _convert_errors("user_data"):
        return dict(params, user_data=_first_boot.user_data(params["user_data"] or "", keys, hashed, packages, user))


def parse_keys(text: str, field: str) -> list[str]:
    """Parse the public keys in a text.

    :raises ApiError: if the text has no key, or an invalid key.
    """
    with _convert_errors(field):
        return _public_keys.read(text)


def password_hash(password: str, options: dict, field: str = "password") -> str:
    """Return the password hash for the VM, using the name that the VM has after the task."""
    with _convert_errors(field):
        return _passwords.hashed(password, str(options.get("new_name") or options.get("name")))


@contextmanager
def _convert_errors(field: str) -> Iterator[None]:
    try:
        yield
    except (_first_boot.FirstBootError, _passwords.PasswordError, _public_keys.PublicKeyError) as error:
        raise ApiError("invalid_argument", str(error), field=field) from None
