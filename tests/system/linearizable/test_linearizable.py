"""Runs sample rounds, and checks that they find planted bugs."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from functools import partial
from itertools import cycle

import pytest

from tests.support.clusters.daemons import Cluster
from tests.support.clusters.faultable import FaultableCluster
from tests.support.programs.daemon import scratch_directory
from tests.system.linearizable.faults import isolate, repair
from tests.system.linearizable.objects import Calls, EngineCluster, Objects
from tests.system.linearizable.rounds import Verdict, run_round
from tests.system.linearizable.vms import Vms, prepare
from tests.system.linearizable.workload import Workload

ROUNDS_MAX = 10
SECONDS = 6.0

# A bug to plant in daemons: each member serves its local state without a read index.
STALE = """
from blixard.services.pipeline import Pipeline
async def at_once(self, call): pass
Pipeline._linearize = at_once
"""


class StaleReads(Objects):
    """Serves reads from the local state without a read index."""

    async def _read(self, key: str) -> object:
        return self._values.get(key)


class NoDeduplication(Objects):
    """Applies a request again each time that it is repeated."""

    def apply(self, index: int, payload: bytes) -> object:
        self._answers.clear()
        return super().apply(index, payload)


def seed_of(config: pytest.Config) -> int:
    return config.getoption("--seed") or random.SystemRandom().randrange(2**32)


def assert_linearizable(verdict: Verdict) -> None:
    print(verdict)
    assert not verdict.violations, f"{verdict}\n{'; '.join(verdict.faults)}\n{verdict.history}"


@pytest.mark.slow
async def test_daemons_are_linearizable_under_faults(pytestconfig: pytest.Config) -> None:
    with scratch_directory() as root:
        async with Cluster(root) as cluster:
            await prepare(cluster, root)
            seed = seed_of(pytestconfig)
            assert_linearizable(
                await run_round(cluster, partial(Vms, cluster.endpoints), seed, 2 * SECONDS)
            )


@pytest.mark.slow
async def test_engines_are_linearizable_under_faults(pytestconfig: pytest.Config) -> None:
    with scratch_directory() as root:
        async with EngineCluster(root) as cluster:
            seed = seed_of(pytestconfig)
            assert_linearizable(
                await run_round(cluster, partial(Calls, cluster.addresses), seed, SECONDS)
            )


@pytest.mark.slow
@pytest.mark.parametrize("broken", [StaleReads, NoDeduplication])
async def test_planted_engine_bug_is_found(broken: type[Objects]) -> None:
    with scratch_directory() as root:
        async with EngineCluster(root, service=broken) as cluster:
            await assert_violation_found(cluster, partial(Calls, cluster.addresses))


@pytest.mark.long
async def test_planted_daemon_bug_is_found() -> None:
    with scratch_directory() as root:
        async with Cluster(root, prelude=STALE) as cluster:
            await prepare(cluster, root)
            await assert_violation_found(cluster, partial(Vms, cluster.endpoints))


async def assert_violation_found(
    cluster: FaultableCluster, workload: Callable[[Sequence[str]], Workload]
) -> None:
    """Run rounds until a round is not linearizable."""
    for seed in range(ROUNDS_MAX):
        faults = cycle([isolate, repair])
        if (await run_round(cluster, workload, seed, SECONDS / 2, faults=faults)).violations:
            return
    pytest.fail(f"{ROUNDS_MAX} rounds found nothing")
