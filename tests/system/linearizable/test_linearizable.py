"""A sample of the rounds, and that they find what is planted."""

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
from tests.system.linearizable.rounds import Verdict, play
from tests.system.linearizable.vms import Vms, prepare
from tests.system.linearizable.workload import Subject

ROUNDS_MAX = 10
SECONDS = 6.0

# Planted in daemons: each member answers from what it has, whoever may have changed it elsewhere.
STALE = """
from blixard.services.pipeline import Pipeline
async def at_once(self, call): pass
Pipeline._linearize = at_once
"""


class StaleReads(Objects):
    """Answers reads from what is here."""

    async def _read(self, key: str) -> object:
        return self._values.get(key)


class Forgetful(Objects):
    """Carries a request out each time that it comes."""

    def apply(self, index: int, payload: bytes) -> object:
        self._answers.clear()
        return super().apply(index, payload)


def seed_of(config: pytest.Config) -> int:
    return config.getoption("--seed") or random.SystemRandom().randrange(2**32)


def well(verdict: Verdict) -> None:
    print(verdict)
    assert not verdict.wrong, f"{verdict}\n{'; '.join(verdict.faults)}\n{verdict.history}"


@pytest.mark.slow
async def test_daemons_are_linearizable_under_faults(pytestconfig: pytest.Config) -> None:
    with scratch_directory() as root:
        async with Cluster(root) as cluster:
            await prepare(cluster, root)
            seed = seed_of(pytestconfig)
            well(await play(cluster, partial(Vms, cluster.endpoints), seed, 2 * SECONDS))


@pytest.mark.slow
async def test_engines_are_linearizable_under_faults(pytestconfig: pytest.Config) -> None:
    with scratch_directory() as root:
        async with EngineCluster(root) as cluster:
            seed = seed_of(pytestconfig)
            well(await play(cluster, partial(Calls, cluster.addresses), seed, SECONDS))


@pytest.mark.slow
@pytest.mark.parametrize("broken", [StaleReads, Forgetful])
async def test_what_is_planted_is_found(broken: type[Objects]) -> None:
    with scratch_directory() as root:
        async with EngineCluster(root, service=broken) as cluster:
            await found(cluster, partial(Calls, cluster.addresses))


@pytest.mark.long
async def test_what_is_planted_in_daemons_is_found() -> None:
    with scratch_directory() as root:
        async with Cluster(root, prelude=STALE) as cluster:
            await prepare(cluster, root)
            await found(cluster, partial(Vms, cluster.endpoints))


async def found(cluster: FaultableCluster, subject: Callable[[Sequence[str]], Subject]) -> None:
    """Play rounds until one is not linearizable."""
    for seed in range(ROUNDS_MAX):
        faults = cycle([isolate, repair])
        if (await play(cluster, subject, seed, SECONDS / 2, faults=faults)).wrong:
            return
    pytest.fail(f"{ROUNDS_MAX} rounds found nothing")
