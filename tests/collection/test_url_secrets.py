"""Credentials and queries of URLs stay out of a task's output."""

from __future__ import annotations

import pytest

from ansible_collections.blixard.core.plugins.module_utils._redaction import (
    PART_HIDDEN,
    without_secrets,
)
from ansible_collections.blixard.core.plugins.plugin_utils._secrets import secrets_of


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://h.example/a?sig=1&b=2", "https://h.example/a*"),
        ("https://h.example:8443/a@2#key", "https://h.example:8443/a@2*"),
        ("https://token@h.example/a", "https://*h.example/a"),
        ("https://me:p@ss@h.example/a?mail=a@b", "https://*h.example/a*"),
        ("https://me:p/a?ss@h.example/a", "https://*h.example/a"),
        ("sha256:https://[2001:db8::1]/SUMS?k", "sha256:https://[2001:db8::1]/SUMS*"),
        ("sftp://me:pass@h.example/a", "sftp://*h.example/a"),
        ("ssh://root@h.example", "ssh://root@h.example"),
    ],
)
def test_only_the_secret_parts_are_hidden(url: str, shown: str) -> None:
    params = {"url": url, "name": "k"}
    hidden = without_secrets(params, secrets_of({}, params))
    assert hidden == {"url": shown.replace("*", PART_HIDDEN), "name": "k"}
