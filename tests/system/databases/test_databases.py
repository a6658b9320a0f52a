"""Tests the checks of `python -m tests.system.databases`, and runs a sample."""

from __future__ import annotations

import pytest

from tests.system.databases.__main__ import main
from tests.system.databases.transactions import CheckFailed, Ledger, check_boot


def ledger_of(sqlite: str, postgres: str, *more: str) -> Ledger:
    """Return the ledger of a boot whose console lines arrived at 1 ms, 2 ms and so on."""
    ledger = Ledger()
    lines = (f"guest: sqlite has {sqlite}.", f"guest: postgres has {postgres}.", *more)
    for at_ms, line in enumerate(lines, start=1):
        ledger.add_line(line, at_ms)
    return ledger


EARLIER = ledger_of(
    *("2 2 3", "2 2 3", "guest: boot 1 goes on."),
    *("guest: sqlite did 3.", "guest: postgres did 3.", "guest: agent does freeze."),
    *("guest: sqlite did 4.", "guest: postgres did 4.", "guest: sqlite did 5"),
)


def test_only_transactions_acknowledged_before_the_checkpoint_are_required() -> None:
    assert (EARLIER.boot, EARLIER.frozen_at_ms, EARLIER.acknowledged("sqlite")) == (1, 6, 4)
    report = check_boot(ledger_of("4 4 10", "3 3 6"), EARLIER, checkpoint_ms=8)
    assert report == "3 transactions were acknowledged, 3 are present"


@pytest.mark.parametrize(
    ("later", "message"),
    [
        (ledger_of("3 3 6", "3 3 6"), "sqlite had acknowledged transaction 4, and has 3"),
        (ledger_of("4 4 10", "4 3 10"), "postgres has 3 of its first 4"),
        (ledger_of("4 4 6", "4 4 10"), "the accounts of sqlite"),
        (ledger_of("5 5 15", "3 3 6"), "two instants"),
        (ledger_of("4 4 10", "5 5 15"), "two instants"),
        (ledger_of("4 4 10", "4 4 10", "guest: failed: SQLite says: no"), "SQLite says"),
    ],
)
def test_lost_or_inconsistent_data_is_reported(later: Ledger, message: str) -> None:
    with pytest.raises(CheckFailed, match=message):
        check_boot(later, EARLIER, checkpoint_ms=8)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)  # building the base image takes minutes, once
@pytest.mark.parametrize(("more", "code"), [((), 0), (("--plant",), 1)])
def test_sample_passes_and_a_planted_bug_is_detected(more: tuple[str, ...], code: int) -> None:
    assert main(["--instants", "6", "--seed", "1", *more]) == code
