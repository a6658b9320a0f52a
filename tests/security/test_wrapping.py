"""A wrapped secret opens only with the right key and purpose, and only if it is undamaged."""

from __future__ import annotations

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.security.certificates import new_key
from blixard.security.wrapping import unwrap, wrap

SECRET = b"what nobody else may know"


def test_owner_of_the_key_can_unwrap() -> None:
    key = new_key()
    first, second = (wrap(SECRET, key.public_key(), "a") for _ in range(2))
    assert first != second
    assert unwrap(first, key, "a") == unwrap(second, key, "a") == SECRET
    assert SECRET not in first


def test_wrong_key_wrong_purpose_or_damage_is_rejected() -> None:
    key = new_key()
    box = wrap(SECRET, key.public_key(), "a")
    attempts = [(box, new_key(), "a"), (box, key, "b"), (b"", key, "a"), (box[:-1], key, "a")]
    for at in range(len(box)):
        damaged = bytearray(box)
        damaged[at] ^= 1
        attempts.append((bytes(damaged), key, "a"))
    for data, opener, purpose in attempts:
        with pytest.raises(BlixardError) as caught:
            unwrap(data, opener, purpose)
        assert caught.value.code is Code.FAILED_PRECONDITION
