"""A sample of what `python -m tests.system.lab.moves` goes through, and what that itself relies
on.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.system.lab.moves import __main__ as command
from tests.system.lab.moves.attempt import attempt
from tests.system.lab.moves.cluster import Stand, standing
from tests.system.lab.moves.guest import boots, counts, written_twice
from tests.system.lab.moves.matrix import CELLS, Cell, Harm, Moment, Part, chosen

SAMPLE = chosen(["target-daemon/kill/answer", "connection/cut/switching", "source-host/lose"])


@pytest.fixture(scope="module")
def stand() -> Iterator[Stand]:
    with standing("sample") as made:
        yield made


@pytest.mark.skipif(os.geteuid() != 0, reason="entering the hosts needs root")
@pytest.mark.slow
@pytest.mark.timeout(3600)  # the base that hosts are made from takes minutes once
@pytest.mark.parametrize("cell", SAMPLE, ids=str)
def test_a_vm_runs_once_whatever_fails(stand: Stand, cell: Cell) -> None:
    attempt(stand, stand.make_vm(), cell)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3 * 3600)
def test_so_it_does_in_all_other_cells(stand: Stand) -> None:
    found = command.run(stand, (cell for cell in CELLS if cell not in SAMPLE))
    assert not any(found.values()), command.table(found)


def test_words_choose_cells() -> None:
    assert chosen([]) == CELLS
    assert chosen(["switching/kill/source-daemon"]) == (
        Cell(Part.SOURCE_DAEMON, Harm.KILL, Moment.SWITCHING),
    )
    assert {cell.moment for cell in chosen(["leader/cut"])} == set(Moment)
    with pytest.raises(KeyError, match="source-qemu"):
        chosen(["source-qemu/cut"])


def test_the_table_tells_good_from_bad() -> None:
    found = dict.fromkeys(chosen(["leader/kill"]), "")
    found[Cell(Part.LEADER, Harm.KILL, Moment.SWITCHING)] = "two copies"
    rows = [line.split() for line in command.table(found).splitlines()]
    assert rows[1] == ["leader", "kill", "ok", "ok", "FAIL", "ok", "ok"]
    assert rows[-1] == ["5", "cells,", "1", "wrong"]


def test_two_copies_are_noticed_and_a_moved_one_is_none() -> None:
    here, there = "SeaBIOS\nAAAB\nAAAC\nAAAD\n", "AAAD\nAAAE\nAAAF"
    assert counts(there) == [3, 4, 5]
    assert not written_twice([here, there])
    assert written_twice([here + "AAAE\n", there]) == {3, 4}
    assert not written_twice([here, there, "AAAF\nAAAG\n"]), "two moves, a number repeated by each"
    assert boots([here, there]) == 1
    assert boots([here, "AAAB\n"]) == 2
