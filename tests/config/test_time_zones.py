"""Every name of the tz database is a time zone for schedules."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from zoneinfo import ZoneInfo, available_timezones

import pytest

from blixard.config import time_zones
from blixard.config.time_zones import zone_name, zone_or_utc


def test_every_name_is_accepted_and_keeps_its_offsets() -> None:
    for name in available_timezones() - {"localtime"}:
        stored = zone_name(name)
        assert zone_name(stored) == stored
        for month in (1, 7):
            given = datetime(2027, month, 15, tzinfo=ZoneInfo(name))
            assert given.replace(tzinfo=zone_or_utc(stored)).utcoffset() == given.utcoffset(), name


@pytest.fixture
def without_legacy_files(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A host like Debian 13 without the package tzdata-legacy."""
    installed = available_timezones() - {"US/Eastern", "Asia/Calcutta"}
    monkeypatch.setattr(time_zones, "available_timezones", lambda: installed)
    time_zones._zone_names.cache_clear()
    yield
    time_zones._zone_names.cache_clear()


@pytest.mark.usefixtures("without_legacy_files")
def test_legacy_name_is_stored_as_a_zone_that_every_host_has() -> None:
    assert zone_name("US/Eastern") == zone_name("new york") == "America/New_York"
    assert zone_name("Asia/Calcutta") == "Asia/Kolkata"
    assert zone_name("Europe/Oslo") == "Europe/Oslo"
