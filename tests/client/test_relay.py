"""Finding the relay's greeting after any output of a login shell."""

from __future__ import annotations

import pytest

from blixard.client.relay import NOISE_BYTES_MAX, Greeting


def parse_greeting(output: bytes) -> int | None:
    greeting = Greeting()
    for at in range(len(output)):
        if (number := greeting.feed(output[at : at + 1])) is not None:
            return number
    return None


def test_greeting_is_found_after_shell_output() -> None:
    assert parse_greeting(b"blixard-relay:0\n") == 0
    assert parse_greeting(b"Welcome!\nno newline: blixard-relay:13\n") == 13
    assert parse_greeting(b"blixard-relay:1") is None


def test_missing_greeting_is_an_error() -> None:
    with pytest.raises(ValueError, match="did not start"):
        Greeting().feed(b"")
    with pytest.raises(ValueError, match="did not start"):
        parse_greeting(b"x" * (NOISE_BYTES_MAX + 1))
