"""Parsing and formatting sizes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.model.errors import BlixardError, Code
from blixard.model.syntax.sizes import format_bytes, format_mib, parse_mib


@pytest.mark.parametrize(
    ("text", "mib"),
    [
        ("512MiB", 512),
        ("512M", 512),
        ("512m", 512),
        ("2G", 2048),
        ("2gib", 2048),
        ("2 GiB", 2048),
        (" 2GiB ", 2048),
        ("1.5GiB", 1536),
        ("0.25G", 256),
        ("1T", 1 << 20),
        ("2048KiB", 2),
        ("2048", 2048),
        ("0", 0),
    ],
)
def test_valid_sizes_are_parsed(text: str, mib: int) -> None:
    assert parse_mib(text) == mib


@pytest.mark.parametrize(
    ("text", "part"),
    [
        ("", "is not a size"),
        ("big", "is not a size"),
        ("-1G", "is not a size"),
        ("1e3M", "is not a size"),
        ("٣GiB", "is not a size"),
        ("1.5", "not a whole number of MiB"),
        ("1KiB", "not a whole number of MiB"),
        ("0.3GiB", "not a whole number of MiB"),
        ("2GB", "write GiB"),
        ("5X", "'X' is not a unit"),
        ("9" * 16 + "G", "is not a size"),
    ],
)
def test_invalid_size_error_names_the_problem(text: str, part: str) -> None:
    with pytest.raises(BlixardError, match=part) as caught:
        parse_mib(text, field="--memory")
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert caught.value.field == "--memory"


@given(st.integers(0, 10**9))
def test_formatted_size_round_trips(mib: int) -> None:
    assert parse_mib(format_mib(mib)) == mib


@given(st.integers(0, 10**6), st.sampled_from([("K", 10), ("MiB", 20), ("g", 30), ("tib", 40)]))
def test_units_are_powers_of_1024(number: int, unit: tuple[str, int]) -> None:
    name, shift = unit
    mib, rest = divmod(number << shift, 1 << 20)
    if rest:
        with pytest.raises(BlixardError):
            parse_mib(f"{number}{name}")
    else:
        assert parse_mib(f"{number}{name}") == mib


@pytest.mark.parametrize(
    ("mib", "text"),
    [(0, "0 MiB"), (128, "128 MiB"), (1024, "1 GiB"), (1536, "1.5 GiB"), (1025, "1025 MiB")],
)
def test_format_mib(mib: int, text: str) -> None:
    assert format_mib(mib) == text


@pytest.mark.parametrize(
    ("count", "text"),
    [
        (0, "0 B"),
        (1023, "1023 B"),
        (1024, "1.0 KiB"),
        (1536, "1.5 KiB"),
        (1048575, "1.0 MiB"),  # rounds up to the next unit instead of 1024.0 KiB
        (3 << 30, "3.0 GiB"),
        (5 << 70, "5120.0 EiB"),
    ],
)
def test_format_bytes(count: int, text: str) -> None:
    assert format_bytes(count) == text
