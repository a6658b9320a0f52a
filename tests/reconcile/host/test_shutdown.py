"""The order of the guests in a host shutdown, and how long the daemon stays for other nodes."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from blixard.daemon import host_shutdown
from blixard.hypervisor.contract.backend import DomainState
from blixard.model.replicated.ha import ReleaseLease
from blixard.model.requests import PowerProgress
from blixard.model.vm import DesiredState, VmState
from blixard.reconcile.host.shutdown import (
    ShutdownPlan,
    lowest_due_order,
    remote_orders,
    stay_seconds,
)
from tests.support.clusters.ha_model import HaCluster
from tests.support.clusters.in_process_node import InProcessNode

PLAIN, ORDERED = ShutdownPlan(300), ShutdownPlan(240, is_ordered=True)
STAYS, DONE = PowerProgress(), PowerProgress(is_shutting_down=True)
STOPPING = PowerProgress(is_shutting_down=True, stopping_orders=(7,))


@pytest.mark.parametrize(
    ("remaining", "elapsed", "order"),
    [({1, 5, 9}, 59, 9), ({1, 5}, 1, 5), ({1}, 2, 1), ({1, 5, 9}, 60, 5), ({1, 5, 9}, 120, 0)],
)
def test_order_stops_after_the_later_ones_or_at_its_latest_time(
    remaining: set[int], elapsed: int, order: int
) -> None:
    assert lowest_due_order(ORDERED, {1, 5, 9}, remaining, elapsed) == order
    assert lowest_due_order(PLAIN, {1, 5, 9}, remaining, elapsed) == 0


def test_host_that_stays_on_delays_the_order_only_at_first() -> None:
    cluster = HaCluster()
    cluster.add_vm(autostart_order=3)
    peers = {"n1": STAYS, "n2": STOPPING}
    assert [remote_orders(cluster.state, peers, elapsed) for elapsed in (1, 30)] == [{3, 7}, {7}]


def test_daemon_stays_while_other_nodes_need_its_vote() -> None:
    cluster = HaCluster()

    def seconds(**peers: PowerProgress) -> float:
        return stay_seconds(cluster.state, "n3", peers, PLAIN, 30)

    assert seconds(n1=STAYS, n2=STAYS) == 0
    cluster.add_vm()
    assert [seconds(n1=STAYS, n2=other) for other in (STAYS, DONE, STOPPING)] == [10, 30, 300]
    cluster.commit(ReleaseLease(host_shuts_down=True), "n1")
    assert seconds(n1=DONE, n2=DONE) == 0


@pytest.mark.parametrize(
    ("text", "plan"), [("240\n", ORDERED), ("", PLAIN), ("4m", PLAIN), ("0", PLAIN)]
)
def test_only_a_valid_and_recent_budget_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, plan: ShutdownPlan
) -> None:
    monkeypatch.setattr(host_shutdown, "REQUEST_FILE", file := tmp_path / "request")
    file.write_text(text)
    assert host_shutdown.read_plan(300) == plan
    os.utime(file, (0, 0))
    assert host_shutdown.read_plan(300) == PLAIN


async def test_guests_stop_in_reverse_order_and_keep_their_last_report(node: InProcessNode) -> None:
    pressed: list[str] = []
    node.backend.faults.ignores_power_button = lambda uuid: bool(pressed.append(uuid))
    for order, name in enumerate(("db", "app")):
        await node.apply(name, image="tiny", state=DesiredState.STARTED, autostart_order=order)
    await node.until(lambda: {vm.state for vm in node.state.vms.values()} == {VmState.RUNNING})
    await node.apply("db", state=DesiredState.PAUSED)
    await node.until(lambda: node.vm("db").state is VmState.PAUSED)

    await host_shutdown.HostShutdown(node.runtime, ORDERED).run()

    assert pressed == [node.vm("app").uuid, node.vm("db").uuid]
    assert {found.state for found in await node.backend.observe_all()} == {DomainState.STOPPED}
    assert (node.vm("app").state, node.vm("db").state) == (VmState.RUNNING, VmState.PAUSED)
