"""API tokens: format, proof of possession, and keeping secrets out of records and messages."""

from __future__ import annotations

import secrets
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.model.errors import BlixardError, Code
from blixard.model.syntax import validate
from blixard.security.tokens import matches, mint, parse


@given(st.binary(min_size=6, max_size=6), st.binary(min_size=32, max_size=32))
def test_every_minted_token_parses_and_matches_its_record(first: bytes, second: bytes) -> None:
    random_values = {6: first, 32: second}
    text, record = mint(random_values.__getitem__)
    presented = parse(text)
    assert text == f"blx_{presented.id}_{presented.secret}"
    assert presented.id == record.id
    validate.token_id(record.id)
    assert matches(record.secret_sha256, presented.secret)
    assert presented.secret not in repr(record)
    assert presented.secret not in repr(presented)


def test_another_secret_does_not_match() -> None:
    text, record = mint(secrets.token_bytes)
    other, _ = mint(secrets.token_bytes)
    secret = parse(text).secret
    assert not matches(record.secret_sha256, parse(other).secret)
    for changed in (secret[:-1], secret + "A", secret.swapcase(), record.secret_sha256, ""):
        assert not matches(record.secret_sha256, changed)
    assert not matches("", secret)


def test_id_and_secret_are_both_random() -> None:
    texts = {mint(secrets.token_bytes)[0] for _ in range(50)}
    assert len({text[:17] for text in texts}) == len({text[17:] for text in texts}) == 50
    assert mint(bytes)[0] != mint(lambda n: bytes(n - 1) + b"\x01")[0]


@pytest.mark.parametrize(
    "change",
    [
        lambda t: "",
        lambda t: t + "\n",
        lambda t: " " + t,
        lambda t: t[:-1],
        lambda t: t.upper(),
        lambda t: t.replace("blx_", "bly_"),
        lambda t: t[:-1] + "=",
        lambda t: t[:-1] + "é",
        lambda t: t[:4] + "g" + t[5:],
    ],
)
def test_malformed_token_is_rejected_without_echoing_it(change: Callable[[str], str]) -> None:
    text = change(mint(secrets.token_bytes)[0])
    with pytest.raises(BlixardError) as caught:
        parse(text)
    assert caught.value.code is Code.UNAUTHENTICATED
    assert not text or text.strip() not in str(caught.value)
    assert caught.value.__cause__ is None
