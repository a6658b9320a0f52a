"""UUIDv7 request ids against RFC 9562."""

from __future__ import annotations

import uuid

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.model.errors import BlixardError, Code
from blixard.model.syntax import request_id


def test_the_example_of_rfc_9562_appendix_a_6() -> None:
    # unix_ts_ms 017F22E279B0, rand_a CC3, rand_b 18C4DC0C0C07398F
    rand_a, rand_b = 0xCC3, 0x18C4DC0C0C07398F
    random = (rand_a << 68 | rand_b).to_bytes(10, "big")
    assert request_id.new(0x017F22E279B0, random) == "017f22e2-79b0-7cc3-98c4-dc0c0c07398f"


@given(st.integers(0, (1 << 48) - 1), st.binary(min_size=10, max_size=10))
def test_id_is_a_uuid_v7_that_contains_its_time(now_ms: int, random: bytes) -> None:
    text = request_id.new(now_ms, random)
    parsed = uuid.UUID(text)
    assert (parsed.version, parsed.variant) == (7, uuid.RFC_4122)
    assert request_id.issued_at_ms(text) == now_ms


@given(st.integers(0, (1 << 48) - 2), *(st.binary(min_size=10, max_size=10),) * 2)
def test_ids_sort_by_their_time(now_ms: int, first: bytes, second: bytes) -> None:
    assert request_id.new(now_ms, first) < request_id.new(now_ms + 1, second)


def test_id_has_74_random_bits() -> None:
    zero = uuid.UUID(request_id.new(0, bytes(10))).int
    ones = uuid.UUID(request_id.new(0, b"\xff" * 10)).int
    assert (zero ^ ones).bit_count() == 74


@pytest.mark.parametrize(
    "text",
    [
        "",
        "web1",
        "017f22e2-79b0-4cc3-98c4-dc0c0c07398f",  # version 4
        "017f22e2-79b0-7cc3-58c4-dc0c0c07398f",  # another variant
        "017F22E2-79B0-7CC3-98C4-DC0C0C07398F",
        "{017f22e2-79b0-7cc3-98c4-dc0c0c07398f}",
        "017f22e279b07cc398c4dc0c0c07398f",
        "017f22e2-79b0-7cc3-98c4-dc0c0c07398f ",
    ],
)
def test_other_id_formats_are_rejected(text: str) -> None:
    with pytest.raises(BlixardError) as caught:
        request_id.issued_at_ms(text)
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert caught.value.field == "request_id"


@pytest.mark.parametrize(("now_ms", "size"), [(-1, 10), (1 << 48, 10), (0, 9), (0, 11)])
def test_invalid_time_or_random_length_raises_value_error(now_ms: int, size: int) -> None:
    with pytest.raises(ValueError):
        request_id.new(now_ms, bytes(size))
