"""A pytest plugin that reduces each matrix to a sample, and can omit the tests of CI.

Only scripts/test --long and the release gate load the plugin. Plain pytest runs whole matrices.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable

import pytest

LARGER_WITH_LONG = (
    "tests/daemon/recovery/test_host_failures.py",
    "tests/schema/test_model_matches_proto.py",
    "tests/system/faults/test_faults.py::test_fault[volume-killed]",
    "tests/system/permissions/test_decision_table.py",
    "tests/transport/http/test_openapi_live.py",
)
"""The tests of CI that do more with the option --long."""


def sample(names: Iterable[str], count: int, seed: int) -> set[str]:
    """Return `count` names. Consecutive seeds return every name before they repeat any."""
    mixed = sorted(names, key=lambda name: hashlib.sha256(name.encode()).digest())
    return {mixed[(seed * count + offset) % len(mixed)] for offset in range(count)}


def keep(
    config: pytest.Config, items: list[pytest.Item], is_wanted: Callable[[pytest.Item], bool]
) -> None:
    """Deselect the tests that are not wanted."""
    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--beyond-ci", action="store_true", help="omit the tests that CI runs")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--beyond-ci"):
        keep(config, items, is_beyond_ci)
    matrices = defaultdict[tuple[str, int], set[str]](set)
    for item in items:
        # A case that the command line names always runs.
        if (marker := item.get_closest_marker("sampled")) and item.nodeid not in config.args:
            matrices[item.nodeid.partition("[")[0], marker.args[0]].add(item.nodeid)
    omitted = set[str]()
    for (_, count), cases in matrices.items():
        omitted |= cases - sample(cases, count, config.getoption("--seed") or 0)
    keep(config, items, lambda item: item.nodeid not in omitted)


def is_beyond_ci(item: pytest.Item) -> bool:
    """Return whether CI omits the test, or runs it at a smaller size."""
    is_repeated_in_real_time = (
        "new_cluster" in getattr(item, "fixturenames", ())
        and "simulated" not in item.name.partition("[")[2]
        and not item.get_closest_marker("real_time")
    )
    is_larger = is_repeated_in_real_time or item.nodeid.startswith(LARGER_WITH_LONG)
    return is_larger or item.get_closest_marker("long") is not None
