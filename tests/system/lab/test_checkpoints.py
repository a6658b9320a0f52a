"""Runs the cases of `python -m tests.system.lab.checkpoints`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.checkpoints.__main__ import cluster_with_store
from tests.system.lab.checkpoints.attempt import CELLS, Cell, attempt
from tests.system.lab.moves.cluster import LabEnvironment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


@pytest.fixture(scope="module")
def cluster() -> Iterator[tuple[LabEnvironment, Path]]:
    with cluster_with_store() as created:
        yield created


@pytest.mark.sampled(5)
@pytest.mark.parametrize("cell", CELLS, ids=str)
def test_next_copy_is_correct(cluster: tuple[LabEnvironment, Path], cell: Cell) -> None:
    print(attempt(*cluster, cell))
