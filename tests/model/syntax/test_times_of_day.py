"""Parsing times of day, weekdays and time zones in the forms that users type."""

from __future__ import annotations

from datetime import UTC

import pytest

from blixard.config import time_zones
from blixard.config.time_zones import zone, zone_name, zone_or_utc
from blixard.model.syntax.parse import SpellingError
from blixard.model.syntax.times_of_day import times, weekdays


@pytest.mark.parametrize(
    ("text", "normalized"),
    [
        *((text, "02:30") for text in ("2:30", " 02:30 ", "2.30", "2h30", "02:30:00", "2:30 AM")),
        *((text, "21:00") for text in ("21", "21h", "9pm", "9 p.m.", "9:00\u202fPM")),
        *((text, "00:00") for text in ("0:00", "12am", "Midnight")),
        *((text, "12:00") for text in ("12 pm", "noon")),
        ("9pm, 2:30,02:30", "02:30 21:00"),
    ],
)
def test_times_are_normalized(text: str, normalized: str) -> None:
    assert times([text]) == tuple(normalized.split())


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("24:00", "write 00:00"),
        *((text, "is out of range") for text in ("25:00", "2:60", "13pm", "0am")),
        *((text, "like 02:30") for text in ("", "870", "2:3", "2:30:15", "0 2 * * *", "\uff12:30")),
    ],
)
def test_invalid_times_are_rejected(text: str, expected: str) -> None:
    with pytest.raises(SpellingError, match=expected):
        times([text])


@pytest.mark.parametrize(
    ("text", "normalized"),
    [
        *((text, "sun") for text in ("Sunday", "sundays", "SUN", "su")),
        *((text, "mon tue wed thu fri") for text in ("weekdays", "Mon\u2013Fri", "mo to fr")),
        ("sat-mon, tues", "mon tue sat sun"),
        *((text, "") for text in ("daily", "mon-sun", "weekend,weekdays")),
    ],
)
def test_weekdays_are_normalized(text: str, normalized: str) -> None:
    assert weekdays([text]) == tuple(normalized.split())


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1", "can start on Sunday or on Monday"),
        *((text, "like sunday") for text in ("s", "mon-", "x")),
    ],
)
def test_invalid_weekdays_are_rejected(text: str, expected: str) -> None:
    with pytest.raises(SpellingError, match=expected):
        weekdays([text])


def test_time_zones_are_normalized_or_rejected() -> None:
    typed = ("", "utc", " europe/berlin", "New York")
    assert list(map(zone_name, typed)) == ["UTC", "UTC", "Europe/Berlin", "America/New_York"]
    with pytest.raises(SpellingError, match=r"like Europe/Berlin$"):
        zone_name("Europe/Berln")
    for text in ("CEST", "+02:00", "localtime", "../UTC"):
        with pytest.raises(SpellingError, match="daylight saving rules"):
            zone_name(text)


def test_localtime_is_rejected_in_any_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    installed = {"Europe/Berlin", "build/etc/localtime"}
    monkeypatch.setattr(time_zones, "available_timezones", lambda: installed)
    monkeypatch.setattr(time_zones, "_zone_names", time_zones._zone_names.__wrapped__)
    with pytest.raises(SpellingError, match="daylight saving rules"):
        zone_name("localtime")


def test_unknown_zone_falls_back_to_utc() -> None:
    assert zone("Europe/Atlantis") is None
    assert zone_or_utc("Europe/Atlantis") is UTC
