"""The rolling playbook keeps the quorum despite other runs and failures. The tests share a lab."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from blixard.model.placement import NodeState
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.waiting import wait_until
from tests.system.lab.drains.nodes import ask_for_reboot, rebooted_hosts, states
from tests.system.lab.drains.playbook import RUN_SECONDS
from tests.system.lab.rolling.cluster import RollingLab, rolling_lab

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


@pytest.fixture(scope="module")
def shared_lab() -> Iterator[RollingLab]:
    with rolling_lab("lock", guests_on=["node1"]) as created:
        yield created


@pytest.fixture
def lab(shared_lab: RollingLab) -> Iterator[RollingLab]:
    """Check that two of the three voters run throughout a test, and that the test leaves order."""
    env, ended, samples = shared_lab.env, threading.Event(), Counter[int]()

    def sample() -> None:
        while not ended.wait(1):
            samples[
                sum(host.path("/run/blixard/api.sock").exists() for host in env.hosts.values())
            ] += 1

    with ThreadPoolExecutor() as pool:
        sampling = pool.submit(sample)
        yield shared_lab
        ended.set()
        sampling.result()
    print(f"samples by the number of running voters: {dict(samples)}")
    assert min(samples) >= 2
    shared_lab.check_pings()
    assert set(states(env).values()) == {NodeState.ACTIVE}
    assert env.cluster_client.maintenance_lock().lock is None
    assert env.cluster_client.vm("guest1").node == "node1"


def test_host_dies_during_a_drain_and_the_next_run_is_killed(lab: RollingLab) -> None:
    env = lab.env
    before = ask_for_reboot(env, ["node1"])
    env.cluster_client.cordon_node("node2")  # keeps the guest off the host that dies
    with lab.roll(blixard_health_timeout=30) as run:
        wait_until(
            lambda: states(env)["node1"] is not NodeState.ACTIVE or run.is_over,
            "the drain begins",
            RUN_SECONDS,
            poll_seconds=2,
        )
        assert not run.is_over, run.tail
        env.lab("kill", "node2")
        assert "would lose its quorum without node1" in run.fails(), run.tail
    assert "node1" not in rebooted_hosts(env, before)
    env.lab("start", "node2")
    env.make_witness_leader()
    env.cluster_client.uncordon_node("node2")

    with lab.roll() as killed:
        wait_until(
            lambda: "node1" in rebooted_hosts(env, before) or killed.is_over,
            "node1 reboots",
            RUN_SECONDS,
            poll_seconds=2,
        )
        assert not killed.is_over, killed.tail
    assert env.client().maintenance_lock().lock is not None
    with lab.roll() as resumed:
        resumed.succeeds()
    assert "1 of 3 hosts rebooted" in resumed.output, resumed.tail


def test_two_runs_start_together(lab: RollingLab, tmp_path: Path) -> None:
    """The winner stays in a custom task, in which only the background process renews its lock."""
    env, tasks = lab.env, tmp_path / "firmware.yml"
    tasks.write_text(f"- wait_for: {{path: /run/flashed, timeout: {RUN_SECONDS:.0f}}}\n")
    before = ask_for_reboot(env, ["node2"])
    with (
        lab.roll(blixard_drained_tasks=str(tasks)) as one,
        lab.roll(blixard_drained_tasks=str(tasks)) as other,
    ):
        wait_until(lambda: one.is_over or other.is_over, "a run gives up", RUN_SECONDS)
        loser, winner = (one, other) if one.is_over else (other, one)
        lock = env.client().maintenance_lock().lock
        assert lock is not None
        assert f"{lock.owner} holds the maintenance lock" in loser.fails(), loser.tail
        winner.wait_for_output("node2 is drained")
        renewals = set()

        def has_outlived_ttl() -> bool:
            current = env.client().maintenance_lock().lock
            assert current is not None
            renewals.add(current.renewed_age_ms)
            return max(renewals) - min(renewals) > 1000 * current.ttl_seconds

        wait_until(
            has_outlived_ttl, "the lock is renewed during the task", RUN_SECONDS, poll_seconds=2
        )
        assert not rebooted_hosts(env, before)
        env.hosts["node2"].path("/run/flashed").touch()
        winner.succeeds()
    assert rebooted_hosts(env, before) == ["node2"]
