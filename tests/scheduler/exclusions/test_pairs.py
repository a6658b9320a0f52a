"""Each pair in the manual's table of exclusions behaves as the table says, in both orders."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from tests.scheduler.exclusions.features import FEATURES, snapshot_running_guest
from tests.scheduler.exclusions.scenario import Scenario

TABLE = Path(__file__).parents[3] / "scripts/manual/exclusions.toml"
ROWS = tomllib.loads(TABLE.read_text())["exclusion"]
COMPATIBLE = [
    ("snapshots", "attaching a volume"),
    ("snapshots", "moving a disk"),
    ("a local pool", "failover to a replica"),
    ("a local pool", "migration onto a replica"),
]
ORDERS = [
    *((*order, "") for pair in COMPATIBLE for order in (pair, pair[::-1])),
    *((*row["features"], row["message"]) for row in ROWS),
    *((*reversed(row["features"]), row.get("reverse_message", "")) for row in ROWS),
]


@pytest.fixture
def scenario(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Scenario:
    # Voters and fencing are requirements for the hosts, which the scenario does not have.
    monkeypatch.setattr("blixard.scheduler.vm.ha_checks.check_cluster", lambda state, node: None)
    return Scenario(tmp_path)


@pytest.mark.parametrize(("first", "second", "message"), ORDERS)
def test_pair(scenario: Scenario, first: str, second: str, message: str) -> None:
    FEATURES[first](scenario)
    if message:
        with pytest.raises(BlixardError, match=message):
            FEATURES[second](scenario)
    else:
        FEATURES[second](scenario)


def test_rbd_pool_takes_snapshots_without_memory(scenario: Scenario) -> None:
    scenario.move("rbd")
    snapshot_running_guest(scenario, disk_only=True)
    assert scenario.vm.snapshot_scope("before").disk_only
