"""Runs samples of the cluster simulation, each in an interpreter of its own."""

from __future__ import annotations

import re
import subprocess
import sys
from collections import Counter
from itertools import product
from pathlib import Path

import pytest

from blixard.schema.methods import METHODS, Effect
from tests.system.sim.cluster import plan
from tests.system.sim.cluster.catalogue import KINDS, WITHOUT_STEP
from tests.system.sim.cluster.variants import MIXES, SHAPES, variant_of

MINIMUM_OUTCOMES = Counter(
    {
        "automatic failover": 12,
        "manual failover": 8,
        "return to an old disk": 8,
        "migrate_vm completed": 30,
        "drain_node completed": 3,
        "scheduled backup_vm completed": 10,
        "restore_vm completed": 25,
        "state restore": 8,
        "new feature level": 2,
        "three months of age": 2,
    }
)
"""About a third of what 24 seeds usually reach before their faults end."""


def simulate(options: str, *, fails: bool = False) -> str:
    command = [sys.executable, "-m", "tests.system.sim.cluster", *options.split()]
    root = Path(__file__).parents[4]
    result = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    assert result.returncode == fails, f"{options}\n{result.stdout}{result.stderr}"
    return result.stdout


def digests(output: str) -> list[str]:
    return re.findall(r"digest (\w+)", output)


def outcomes_with_faults(output: str) -> Counter[str]:
    rows = re.findall(r"(?m)^(.+?) +(\d+) +\d+$", output.partition("\noutcome ")[2])
    return Counter({outcome: int(count) for outcome, count in rows})


def test_each_changing_rpc_has_a_step_or_a_reason() -> None:
    with_step = {rpc for kind in KINDS.values() for rpc in kind.rpcs}
    with_reason = " ".join(WITHOUT_STEP.values()).split()
    changing = (method.name for method in METHODS if method.effect is not Effect.READ)
    assert sorted([*with_step, *with_reason]) == sorted(changing)


def test_shrinking_keeps_only_the_steps_that_the_failure_needs() -> None:
    steps = [plan.PlannedStep("write", number) for number in range(100)]
    needed = [steps[3], steps[40], steps[77]]

    def failing_part(tried: list[plan.PlannedStep]) -> list[plan.PlannedStep] | None:
        return tried[: tried.index(needed[-1]) + 1] if {*needed} <= {*tried} else None

    assert plan.shrink(steps, failing_part, tries=60) == needed
    assert plan.shrink(steps, failing_part, tries=0) == steps


def test_consecutive_seeds_reach_each_variant() -> None:
    assert {*map(variant_of, range(60))} == {*product(SHAPES, MIXES, (False, True))}
    assert set().union(*MIXES.values()) <= KINDS.keys()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "outcomes"),
    [
        ("--seed 4 --seeds 4", ("automatic failover", "migrate_vm completed")),
        ("--seed 8 --seeds 4 --state-restores", ("state restore", "backup_vm completed")),
    ],
    ids=["faults", "state_restores"],
)
def test_fixed_seeds_pass(options: str, outcomes: tuple[str, ...]) -> None:
    """Four consecutive seeds have each shape and each mix.

    Any change of the product changes their course, so the test demands only frequent outcomes.
    """
    counts = outcomes_with_faults(simulate(f"{options} --steps 200 --shrink 0"))
    assert all(counts[outcome] for outcome in outcomes), counts


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "rule"),
    [
        ("failing_migrations", "a migration does not succeed"),
        ("idle_schedules", "a schedule takes no backup"),
        ("no_failovers", "a VM does not fail over"),
    ],
)
def test_cluster_that_makes_no_progress_fails(bug: str, rule: str) -> None:
    assert rule in simulate(f"--plant {bug} --steps 0 --shrink 0", fails=True)


@pytest.mark.long
def test_failure_prints_steps_that_replay_it_exactly(tmp_path: Path) -> None:
    bug = "--plant stale_replica"
    output = simulate(f"{bug} --seeds 9 --shrink 2 --only write=2 migrate", fails=True)
    found = re.search(
        r"(?s)(--seed \d+ --shape \w+) --replay FILE\n(.*# a write is lost, .*?)\n\n", output
    )
    assert found, output
    (tmp_path / "steps").write_text(found[2])
    replay = simulate(f"{bug} {found[1]} --replay {tmp_path}/steps --shrink 0", fails=True)
    assert digests(replay) == digests(found[2])


@pytest.mark.long
@pytest.mark.parametrize(
    ("bug", "kinds", "rule"),
    [
        ("early_permit", "migrate disturb_hypervisor", "runs twice|is lost|there is no domain"),
        ("no_deadlines", "migrate lose_migrating_host", "a migration waits for a lost host"),
        ("hasty_drain", "drain uncordon=0.2", "a drain left a guest behind"),
        (
            "restore_ignores_tenant",
            "back_up write=3 delete restore_by_name=3",
            "a tenant (reads|uses)",
        ),
        ("backups_stay_behind", "back_up transfer use_foreign_backup=3", "another's backup"),
        ("foreign_drills", "back_up transfer use_foreign_backup=3", "another's recovery points"),
        ("visible_schedules", "change_schedule=3 transfer", "another's problems"),
        (
            "shared_start_delays",
            "change_start_order=4 change_ha replicate transfer",
            "failover time",
        ),
        (
            "shared_start_order",
            "create_after_foreign_delay=8 cut_power=1 wait=3",
            "delays another's",
        ),
    ],
)
def test_planted_bug_is_found(bug: str, kinds: str, rule: str) -> None:
    options = "--seeds 20 --shape three --steps 100 --shrink 0"
    output = simulate(f"--plant {bug} {options} --only {kinds}", fails=True)
    assert re.search(rule, output), output


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_fresh_seeds_pass_and_repeat_exactly(request: pytest.FixtureRequest) -> None:
    first = request.config.getoption("--seed") or 1
    plain = simulate(f"--seed {first} --seeds 12 --shrink 0")
    restored = simulate(f"--seed {first + 12} --seeds 12 --state-restores --shrink 0")
    assert outcomes_with_faults(plain) + outcomes_with_faults(restored) >= MINIMUM_OUTCOMES
    repeated = simulate(f"--seed {first + 23} --state-restores --shrink 0")
    assert digests(repeated) == digests(restored)[-1:]
