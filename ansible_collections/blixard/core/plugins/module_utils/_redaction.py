# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Hides secrets in results and logs, in the same way with every ansible-core.

Since 2.22, ansible-core's own function for this is deprecated and a module's `no_log_values` have no effect.
"""

from __future__ import annotations

import re
from typing import Mapping

HIDDEN = "VALUE_SPECIFIED_IN_NO_LOG_PARAMETER"
PART_HIDDEN = "********"
_OPTIONS = ("url", "checksum", "sha256", "endpoint")
# The second form is a password with an unescaped "/", "?" or "#".
_CREDENTIALS = re.compile(r"(?P<scheme>\w+)://(?P<text>[^/?#]*@|[^/?#:\[]*:(?!\d*(?:[/?#]|$)).*@)")
_QUERY = re.compile(r"://[^?#]*(?P<text>[?#].+)", re.DOTALL)


def url_secrets(params: Mapping) -> list[str]:
    """Return the credentials, queries and fragments of the URLs in a task's options, longest first.

    Each secret includes its delimiter, so that a short text does not match unrelated values.
    """
    found = []
    for option in _OPTIONS:
        value = params.get(option)
        for url in map(str, value if isinstance(value, (list, tuple)) else [value]):
            credentials = _CREDENTIALS.search(url)
            # An SSH user name is not secret. In an HTTP URL it can be a token.
            if credentials and (":" in credentials["text"] or credentials["scheme"] not in ("ssh", "sftp")):
                found.append(credentials["text"])
                url = url.replace(credentials["text"], "", 1)
            query = _QUERY.search(url)
            if query:
                found.append(query["text"])
    return sorted(found, key=len, reverse=True)


def without_secrets(value, secrets):
    """Return a copy of `value` with the secrets masked in every string."""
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
