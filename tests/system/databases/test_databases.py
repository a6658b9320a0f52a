"""How `python -m tests.system.databases` tells good from bad, and a sample of it."""

from __future__ import annotations

import pytest

from tests.system.databases.__main__ import main
from tests.system.databases.transactions import Ledger, Wrong, judged


def heard(sqlite: str, postgres: str, *more: str) -> Ledger:
    """A boot whose lines came at 1 ms, 2 ms and so on."""
    ledger = Ledger()
    lines = (f"guest: sqlite has {sqlite}.", f"guest: postgres has {postgres}.", *more)
    for at_ms, line in enumerate(lines, start=1):
        ledger.hear(line, at_ms)
    return ledger


EARLIER = heard(
    *("2 2 3", "2 2 3", "guest: boot 1 goes on."),
    *("guest: sqlite did 3.", "guest: postgres did 3.", "guest: agent does freeze."),
    *("guest: sqlite did 4.", "guest: postgres did 4.", "guest: sqlite did 5"),
)


def test_what_was_acknowledged_before_the_checkpoint_is_enough() -> None:
    assert (EARLIER.boot, EARLIER.frozen_at_ms, EARLIER.acknowledged("sqlite")) == (1, 6, 4)
    said = judged(heard("4 4 10", "3 3 6"), EARLIER, checkpoint_ms=8)
    assert said == "3 transactions were acknowledged, 3 are there"


@pytest.mark.parametrize(
    ("later", "why"),
    [
        (heard("3 3 6", "3 3 6"), "sqlite had acknowledged transaction 4, and has 3"),
        (heard("4 4 10", "4 3 10"), "postgres has 3 of its first 4"),
        (heard("4 4 6", "4 4 10"), "the accounts of sqlite"),
        (heard("5 5 15", "3 3 6"), "two instants"),
        (heard("4 4 10", "5 5 15"), "two instants"),
        (heard("4 4 10", "4 4 10", "guest: failed: SQLite says: no"), "SQLite says"),
    ],
)
def test_what_is_wrong_is_said(later: Ledger, why: str) -> None:
    with pytest.raises(Wrong, match=why):
        judged(later, EARLIER, checkpoint_ms=8)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)  # the base that hosts are made from takes minutes once
@pytest.mark.parametrize(("more", "code"), [((), 0), (("--plant",), 1)])
def test_a_sample(more: tuple[str, ...], code: int) -> None:
    assert main(["--instants", "6", "--seed", "1", *more]) == code
