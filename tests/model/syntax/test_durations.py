"""Parsing durations."""

from __future__ import annotations

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.model.syntax.durations import parse_seconds


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90", 90),
        ("90s", 90),
        ("5m", 300),
        ("12h", 43200),
        ("30d", 2592000),
        ("2w", 1209600),
        ("1h30m", 5400),
        (" 1H ", 3600),
        ("0", 0),
    ],
)
def test_valid_durations_are_parsed(text: str, seconds: int) -> None:
    assert parse_seconds(text) == seconds


@pytest.mark.parametrize("text", ["", "d", "1.5s", "-1d", "30x", "1h 30", "5m!", "1" * 10])
def test_invalid_durations_are_rejected(text: str) -> None:
    with pytest.raises(BlixardError) as caught:
        parse_seconds(text, field="--ttl")
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "--ttl")
