from __future__ import annotations

from pathlib import Path

import pytest

from blixard.images.blobs.space import Reservation, SpaceLedger
from blixard.model.errors import BlixardError, Code

ROOT = Path("/images")


def test_pending_bytes_of_other_reservations_are_not_free() -> None:
    ledger = SpaceLedger(ROOT, None)
    first, second = Reservation(), Reservation()
    ledger.extend(first, 60, free_bytes=100, used_bytes=0)
    with pytest.raises(BlixardError, match="/images is full: 41 bytes needed, 40 bytes free") as e:
        ledger.extend(second, 41, free_bytes=100, used_bytes=0)
    assert e.value.code is Code.RESOURCE_EXHAUSTED
    first.written_bytes = 30  # the file system counts these from now on
    ledger.extend(second, 40, free_bytes=70, used_bytes=0)
    ledger.release(first)
    ledger.release(first)
    ledger.extend(second, 30, free_bytes=70, used_bytes=0)
    assert second.reserved_bytes == 70


def test_limit_counts_images_and_reservations() -> None:
    ledger = SpaceLedger(ROOT, 100)
    first, second = Reservation(), Reservation()
    ledger.extend(first, 30, free_bytes=1000, used_bytes=50)
    first.written_bytes = 30  # still partial: not among the used bytes
    with pytest.raises(
        BlixardError, match="is limited to 100 bytes: 21 bytes needed, 20 bytes available"
    ):
        ledger.extend(second, 21, free_bytes=1000, used_bytes=50)
    assert second.reserved_bytes == 0
    ledger.extend(second, 20, free_bytes=1000, used_bytes=50)


def test_wanted_bytes_are_capped_by_the_remaining_space() -> None:
    ledger = SpaceLedger(ROOT, 100)
    grown = Reservation()
    ledger.extend(grown, 5, wanted_bytes=64, free_bytes=1000, used_bytes=0)
    assert grown.reserved_bytes == 64
    ledger.extend(grown, 5, wanted_bytes=64, free_bytes=1000, used_bytes=0)
    assert grown.reserved_bytes == 100
