"""The rolling playbook installs good and bad versions of a package. The tests share the lab.

Each version undoes the damage of the one before it, as a corrected update does.
"""

from __future__ import annotations

import json
import platform
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.model.placement import NodeState
from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.drains.nodes import ask_for_reboot, boot_ids, rebooted_hosts, states
from tests.system.lab.drains.playbook import Playbook
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.rolling.cluster import CANARY, RollingLab, rolling_lab
from tests.system.lab.rolling.updates import ASKS_FOR_REBOOT, NAME, Updates

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

FIRST, SECOND, _ = NAMES
RUNNING_KERNEL = platform.release()
"""The hosts are containers, and therefore boot this kernel whatever they have installed."""
NEW_KERNEL = re.sub(r"^\d+", "99", RUNNING_KERNEL)
SMALL_MTU = {"/etc/systemd/network/06-guest0.network.d/mtu.conf": "[Link]\nMTUBytes=1400\n"}


@pytest.fixture(scope="module")
def lab() -> Iterator[RollingLab]:
    with rolling_lab("package-updates") as created:
        yield created


@pytest.fixture(scope="module")
def updates(lab: RollingLab) -> Updates:
    return Updates(lab.env.hosts.values())


def fails_on_first_host(
    lab: RollingLab,
    updates: Updates,
    directory: Path,
    *,
    reboots: bool = True,
    meanwhile: Callable[[Playbook], None] = lambda _run: None,
    **variables: object,
) -> str:
    """Run the playbook, check that it disturbs only the first host, and return its message."""
    report = directory / "report.json"
    lab.env.make_witness_leader()
    before = boot_ids(lab.env)
    variables |= {"blixard_upgrade": "running", "blixard_report": str(report)}
    with lab.roll(blixard_health_timeout=90, **variables) as run:
        meanwhile(run)
        run.fails()
    print(run.tail)
    assert updates.updated_hosts() == [FIRST]
    assert rebooted_hosts(lab.env, before) == [FIRST] * reboots
    assert f"{SECOND} is drained" not in run.output
    assert [states(lab.env)[name] for name in NAMES[1:]] == [NodeState.ACTIVE] * 2
    outcomes = json.loads(report.read_text())
    assert [outcome["host"] for outcome in outcomes if outcome["result"] == "failed"] == [FIRST]
    return str(outcomes[0]["message"])


def test_a_failing_postinst_stops_every_run(
    lab: RollingLab, updates: Updates, tmp_path: Path
) -> None:
    updates.publish(f"{ASKS_FOR_REBOOT}; echo 'No space left on device' >&2; exit 1")
    for _ in range(2):
        message = fails_on_first_host(lab, updates, tmp_path, reboots=False)
        assert "No space left on device" in message and f"package {NAME}" in message
        assert states(lab.env)[FIRST] is NodeState.CORDONED
    lab.check_pings()


def test_an_old_kernel_after_the_boot_stops_the_run(
    lab: RollingLab, updates: Updates, tmp_path: Path
) -> None:
    updates.publish(files={f"/boot/vmlinuz-{NEW_KERNEL}": "kernel"})
    message = fails_on_first_host(lab, updates, tmp_path)
    assert f"kernel {NEW_KERNEL} is installed, but {RUNNING_KERNEL} is running" in message
    assert f"-e blixard_accept=kernel/{NEW_KERNEL}" in message
    lab.check_pings()


def test_a_smaller_mtu_stops_the_run(lab: RollingLab, updates: Updates, tmp_path: Path) -> None:
    updates.publish(files=SMALL_MTU)
    assert "the MTU of br1 is 1400 instead of 1500" in fails_on_first_host(lab, updates, tmp_path)
    assert states(lab.env)[FIRST] is NodeState.DRAINED
    lab.check_pings()


def test_a_carrier_that_is_lost_after_the_turn_stops_the_run(
    lab: RollingLab, updates: Updates, tmp_path: Path
) -> None:
    def unplug(run: Playbook) -> None:
        run.wait_for_output("host 2 of 3")
        lab.env.first.run("ip", "link", "set", "vethswitch", "down")

    updates.publish()
    message = fails_on_first_host(lab, updates, tmp_path, meanwhile=unplug, blixard_soak_time=20)
    assert f"{FIRST} has become worse after its turn: link/br1" in message
    assert states(lab.env)[FIRST] is NodeState.CORDONED
    lab.env.first.run("ip", "link", "set", "vethswitch", "up")
    lab.check_pings(disconnected=["guest1"])


@pytest.mark.parametrize("variables", [{}, {}, CANARY], ids=["first", "second", "canary"])
def test_healthy_runs_succeed(
    lab: RollingLab, updates: Updates, variables: dict[str, object]
) -> None:
    updates.publish()
    lab.env.make_witness_leader()
    before = boot_ids(lab.env)
    with lab.roll(blixard_upgrade="running", **variables) as run:
        run.succeeds()
    print(run.tail, *re.findall(r".*WARNING.*", run.output), sep="\n")
    assert rebooted_hosts(lab.env, before) == updates.updated_hosts() == list(NAMES)
    assert set(states(lab.env).values()) == {NodeState.ACTIVE}
    assert [vm.node for vm in lab.env.cluster_client.list_vms()] == [FIRST, SECOND]
    assert re.findall(r"host (\d) of 3", run.output) == ["1", "2", "3"]
    assert "Unpacking" not in run.output and "rescued" not in run.output
    assert not any(
        list(host.path("/var/lib").glob("*-baseline-*")) for host in lab.env.hosts.values()
    )
    lab.check_pings()


def test_the_canary_blames_a_faulty_peer(lab: RollingLab) -> None:
    lab.env.first.run("ip", "link", "set", "guest0", "mtu", "1400")
    ask_for_reboot(lab.env, [SECOND])
    with lab.roll(**CANARY) as run:
        output = run.fails()
    print(run.tail)
    lab.env.first.run("ip", "link", "set", "guest0", "mtu", "1500")
    assert f"{FIRST} is probably faulty, because {SECOND} passes the canary only with" in output
    assert list(states(lab.env).values()) == [NodeState.CORDONED, *[NodeState.ACTIVE] * 2]
