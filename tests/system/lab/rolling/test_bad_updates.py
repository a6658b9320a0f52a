"""An update that breaks a host stops the rolling playbook there. The tests share the lab.

Each test repairs the host, and leaves it to the next run to return the host to service.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.model.placement import NodeState
from blixard.model.pool import PoolSpec
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.waiting import wait_until
from tests.system.lab.drains.nodes import REBOOT_REQUIRED, ask_for_reboot, rebooted_hosts, states
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.rolling.cluster import (
    CANARY,
    NIC_FILE,
    RollingLab,
    restore_guest_nic,
    rolling_lab,
)

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

FIRST = NAMES[0]
QEMU = "/usr/bin/qemu-system-x86_64"
MOUNT = "echo '/mnt/shared /srv none bind' >/etc/fstab; mountpoint -q /srv || mount /srv"


@pytest.fixture(scope="module")
def lab() -> Iterator[RollingLab]:
    with rolling_lab("bad-updates", guests_on=[FIRST]) as created:
        for host in created.env.hosts.values():
            host.run("sh", "-ec", MOUNT)
        client = created.env.cluster_client
        client.set_pool(PoolSpec(name="nas", path="/srv", shared=True, plain_directory=True))
        wait_until(lambda: not any(node.problem for node in client.pools()[0].nodes))
        yield created


def roll_out(lab: RollingLab, directory: Path, update: str, **variables: object) -> str:
    """Offer an update to all hosts, check that only the first gets it, and return its message."""
    tasks, report = directory / "update.yml", directory / "report.json"
    tasks.write_text(json.dumps([{"name": "Update", "ansible.builtin.shell": update}]))
    lab.env.make_witness_leader()
    before = ask_for_reboot(lab.env, NAMES)
    variables |= {"blixard_drained_tasks": str(tasks), "blixard_report": str(report)}
    with lab.roll(blixard_health_timeout=90, **variables) as run:
        run.fails()
    print(run.tail)
    assert rebooted_hosts(lab.env, before) == [FIRST]
    assert list(states(lab.env).values()) == [NodeState.DRAINED, *[NodeState.ACTIVE] * 2]
    lab.check_pings()
    outcomes = json.loads(report.read_text())
    assert [outcome["result"] for outcome in outcomes] == ["failed", *["not reached"] * 2]
    return str(outcomes[0]["message"])


def test_an_update_removes_the_nic_of_the_guests(lab: RollingLab, tmp_path: Path) -> None:
    message = roll_out(lab, tmp_path, f"rm {NIC_FILE}")
    assert "network/guests: the bridge br1 has lost its uplink" in message
    client = lab.env.cluster_client
    client.cordon_node(FIRST, admitted_vms=["guest1"])
    with pytest.raises(BlixardError, match="lost its uplink"):
        client.migrate_vm("guest1", FIRST)
    restore_guest_nic(lab.env.first)


def test_a_healthy_host_passes_the_canary_and_gets_its_guest_back(lab: RollingLab) -> None:
    for host in lab.env.hosts.values():
        host.path(REBOOT_REQUIRED).unlink(missing_ok=True)
    if states(lab.env)[FIRST] is NodeState.ACTIVE:
        ask_for_reboot(lab.env, [FIRST])
    with lab.roll(**CANARY) as run:
        run.succeeds()
    output = run.output
    print(*(line for line in output.splitlines() if "pass: " in line), sep="\n")
    for check in ("guest", "network guests", "network lan", "migration to node1"):
        assert f"pass: {check} (" in output
    assert output.count("connection stayed open") == 2
    assert [vm.node for vm in lab.env.cluster_client.list_vms()] == [FIRST]
    lab.check_pings()


def test_an_update_breaks_qemu_so_that_only_the_canary_notices(
    lab: RollingLab, tmp_path: Path
) -> None:
    wrapper = f'#!/bin/sh\ncase "$*" in *guest=*) exit 1 ;; esac\nexec {QEMU}.real "$@"\n'
    lab.env.first.path("/root/qemu").write_text(wrapper)
    update = f"mv {QEMU} {QEMU}.real && install /root/qemu {QEMU}"
    assert "the canary has failed: guest (node1)" in roll_out(lab, tmp_path, update, **CANARY)
    lab.env.first.run("mv", f"{QEMU}.real", QEMU)


def test_an_update_removes_the_mount_of_a_pool(lab: RollingLab, tmp_path: Path) -> None:
    assert "-e blixard_accept=pool/nas" in roll_out(lab, tmp_path, ": >/etc/fstab")
    lab.env.first.run("sh", "-ec", MOUNT)
