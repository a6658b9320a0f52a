"""Runs the cells of `python -m tests.system.lab.moves`, and tests its helpers."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from blixard.model.operation import DataPath
from tests.system.lab.moves import __main__ as command
from tests.system.lab.moves.attempt import attempt
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.moves.guest import boots, counts, written_twice
from tests.system.lab.moves.matrix import CELLS, Cell, Component, Fault, Phase, select_cells

SAMPLE = select_cells(["target-daemon/kill/answer", "connection/cut/switching", "source-host/lose"])


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    with lab_environment("sample", data_path=DataPath.NATIVE) as created:
        yield created


@pytest.mark.skipif(os.geteuid() != 0, reason="entering the hosts needs root")
@pytest.mark.slow
@pytest.mark.timeout(3600)  # building the base image takes minutes, once
@pytest.mark.parametrize(
    "cell",
    [SAMPLE[0], *(pytest.param(cell, marks=pytest.mark.long) for cell in SAMPLE[1:])],
    ids=str,
)
def test_vm_runs_exactly_once_after_a_sample_of_faults(env: LabEnvironment, cell: Cell) -> None:
    attempt(env, env.make_vm(), cell)


@pytest.fixture(scope="module")
def tunnel_env() -> Iterator[LabEnvironment]:
    with lab_environment("tunnel", data_path=DataPath.TUNNEL) as created:
        yield created


def attempt_and_reset(env: LabEnvironment, cell: Cell) -> None:
    env.make_witness_leader()
    vm = env.make_vm()
    try:
        attempt(env, vm, cell)
    finally:
        env.reset(vm)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.sampled(15)
@pytest.mark.parametrize("cell", [cell for cell in CELLS if cell not in SAMPLE], ids=str)
def test_fault_with_native_tls(env: LabEnvironment, cell: Cell) -> None:
    attempt_and_reset(env, cell)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.sampled(5)
@pytest.mark.parametrize("cell", CELLS, ids=str)
def test_fault_with_the_tunnel(tunnel_env: LabEnvironment, cell: Cell) -> None:
    attempt_and_reset(tunnel_env, cell)


def test_arguments_select_cells() -> None:
    assert select_cells([]) == CELLS
    assert select_cells(["switching/kill/source-daemon"]) == (
        Cell(Component.SOURCE_DAEMON, Fault.KILL, Phase.SWITCHING),
    )
    assert {cell.phase for cell in select_cells(["leader/cut"])} == set(Phase)
    with pytest.raises(KeyError, match="source-qemu"):
        select_cells(["source-qemu/cut"])


def test_table_marks_and_counts_failures() -> None:
    problems = dict.fromkeys(select_cells(["leader/kill"]), "")
    problems[Cell(Component.LEADER, Fault.KILL, Phase.SWITCHING)] = "split brain"
    rows = [line.split() for line in command.table(problems).splitlines()]
    assert rows[1] == ["leader", "kill", "ok", "ok", "FAIL", "ok", "ok"]
    assert rows[-1] == ["5", "cells,", "1", "failed"]


def test_split_brain_is_detected_and_a_migration_is_not() -> None:
    source, target = "SeaBIOS\nAAAB\nAAAC\nAAAD\n", "AAAD\nAAAE\nAAAF"
    assert counts(target) == [3, 4, 5]
    assert not written_twice([source, target])
    assert written_twice([source + "AAAE\n", target]) == {3, 4}
    assert not written_twice([source, target, "AAAF\nAAAG\n"]), (
        "each of two migrations repeats a number"
    )
    assert boots([source, target]) == 1
    assert boots([source, "AAAB\n"]) == 2
