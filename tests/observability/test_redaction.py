"""Secrets are redacted from logs under any key, nesting or type."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.observability.redaction import (
    REDACTED,
    is_secret_key,
    redact,
    redact_item,
    redact_text,
)

SECRET = "Zm9v-_bar" * 5
TOKEN = f"blx_0123456789ab_{SECRET}"


@pytest.mark.parametrize(
    "key",
    [
        *("token", "api_token", "TOKEN", "X-Auth-Token", "secret", "client_secret", "password"),
        *("db_password", "user_data", "user-data", "userdata", "authorization", "Authorization"),
        *("private_key", "Set-Cookie", "token_ids"),
    ],
)
def test_values_under_secret_keys_are_hidden(key: str) -> None:
    assert redact_item(key, "hunter2") == REDACTED
    assert redact_item(key, {"a": "hunter2"}) == REDACTED
    assert redact({"outer": [{key: "hunter2"}]}) == {"outer": [{key: REDACTED}]}


@pytest.mark.parametrize("key", ["token_id", "name", "authorized", "key", "user", "data", "author"])
def test_other_keys_keep_their_values(key: str) -> None:
    assert not is_secret_key(key)
    assert redact_item(key, "plain") == "plain"


def test_an_absent_secret_shows_as_absent() -> None:
    assert redact_item("token", None) is None
    assert redact_item("token", "") == ""


NESTED_TOKENS = st.recursive(
    st.sampled_from([TOKEN, f"x{TOKEN}", f"a {TOKEN} b", TOKEN.encode(), ValueError(TOKEN)]),
    lambda inner: st.one_of(
        st.lists(inner, min_size=1, max_size=2),
        st.dictionaries(st.sampled_from(["a", "b"]), inner, min_size=1),
        st.tuples(inner),
    ),
    max_leaves=4,
)


@given(NESTED_TOKENS)
def test_tokens_are_hidden_at_any_nesting(value: object) -> None:
    shown = repr(redact(value))
    assert SECRET not in shown
    assert f"blx_0123456789ab_{REDACTED}" in shown


def test_http_credentials_and_private_keys_are_hidden() -> None:
    assert redact_text("Authorization: Bearer abc.def-1234") == f"Authorization: Bearer {REDACTED}"
    assert redact_text("basic dXNlcjpwYXNz!") == f"basic {REDACTED}!"
    pem = "-----BEGIN PRIVATE KEY-----\nMIGH\nAgEA\n-----END PRIVATE KEY-----"
    assert redact_text(f"a {pem} b") == f"a {REDACTED} b"
    assert redact_text(f"a {pem[:40]}") == f"a {REDACTED}"


@given(st.one_of(st.integers(), st.booleans(), st.none(), st.text("abc xyz/:.", max_size=30)))
def test_harmless_values_are_unchanged(value: object) -> None:
    assert redact(value) == value
