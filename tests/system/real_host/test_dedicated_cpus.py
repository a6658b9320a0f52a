"""Dedicated CPUs on two hosts with cgroup v2, SMT siblings and two NUMA nodes.

Each host has the cores 0-1, 2-3 and 4-5 on NUMA node 0, and 6-7, 8-9 and 10-11 on node 1.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.hypervisor.host.cpu_topology import parse_cpu_list
from blixard.model.operation import OperationState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.real_host import TIMEOUT_SECONDS, RealHost, denials, pair_of_hosts
from tests.support.waiting import wait_until
from tests.system.lab.moves.guest import boot_sector, boots
from tests.system.real_host.test_migration import wait_for_count

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

SECONDS = 900
ALL_CPUS = set(range(12))


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, RealHost]]:
    """The guests are emulated, because a guest with several vCPUs does not boot on this KVM."""
    monkeypatch.setenv("REAL_HOST_NUMA", "yes")
    with pair_of_hosts(tmp_path, "tcg") as pair:
        yield pair


def allowed_cpus(host: RealHost, name: str, thread: str) -> set[int]:
    """Return the CPUs of a guest's threads, or nothing while /proc and the cgroups disagree."""
    script = (
        f"cd /proc/$(cat /run/libvirt/qemu/{name}.pid)/task; for id in *; do "
        f"grep -qs '^{thread}' $id/comm && echo $(awk '/Cpus_allowed_list/ {{ print $2 }}' "
        "$id/status) $(cat /sys/fs/cgroup$(cut -d: -f3 $id/cgroup)/cpuset.cpus.effective); "
        "done; true"
    )
    pairs = [line.split() for line in host.run(script).splitlines()]
    if any(len(set(pair)) != 1 for pair in pairs):
        return set()
    return {cpu for pair in pairs for cpu in parse_cpu_list(pair[0])}


def await_cpus(host: RealHost, name: str, thread: str, cpus: set[int]) -> None:
    wait_until(
        lambda: allowed_cpus(host, name, thread),
        holds=lambda found: found == cpus,
        seconds=SECONDS,
        poll_seconds=2,
    )


def await_share(host: RealHost, name: str) -> None:
    """Wait until the guest's cgroups have twice the default weight, and half a CPU."""
    scope = f"/sys/fs/cgroup/machine.slice/machine-qemu*{name}.scope"
    wait_until(
        lambda: host.run(f"cat {scope}/cpu.weight {scope}/libvirt/cpu.max").split(),
        holds=lambda found: found == ["200", "50000", "100000"],
        seconds=SECONDS,
        poll_seconds=2,
    )


def preferred_nodes(host: RealHost, name: str) -> set[str]:
    maps = host.run(f"cat /proc/$(cat /run/libvirt/qemu/{name}.pid)/numa_maps")
    return set(re.findall(r"prefer(?: \(many\))?:(\d+)", maps))


def start(client: Client, name: str, node: str, *, vcpus: int = 1, dedicated: bool = True) -> None:
    spec = VmSpec(name=name, image="counting", memory_mib=96, vcpus=vcpus, dedicated_cpus=dedicated)
    client.create_vm(spec, power=Power.RUNNING, on_node=node)
    client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=SECONDS)


def test_the_placement_survives_restarts_and_a_migration(
    hosts: dict[str, RealHost], tmp_path: Path
) -> None:
    first, second = hosts.values()
    (tmp_path / "counting.img").write_bytes(boot_sector())
    with first.client() as client:
        client.upload_image(tmp_path / "counting.img", "counting", "1")
        start(client, "web", first.name, dedicated=False)
        start(client, "db", first.name)
        start(client, "rival", second.name, vcpus=2)
        share = VmSpec(name="db", cpu_weight=200, cpu_limit=0.5)
        client.update_vm(share, update_mask=["cpu_weight", "cpu_limit"])

    for restart in ("true", "systemctl restart blixardd", "systemctl restart libvirtd"):
        first.run(restart)
        await_cpus(first, "db", "CPU 0", {2, 3})
        await_cpus(first, "db", "qemu", ALL_CPUS - {2, 3})
        await_cpus(first, "web", "", ALL_CPUS - {2, 3})
        assert preferred_nodes(first, "db") == {"0"}
        await_share(first, "db")

    await_cpus(second, "rival", "CPU 0", {2, 3})
    with first.client() as client:
        uuid = client.vm("db").uuid
        wait_for_count(first, uuid)
        operation = client.wait_operation(client.migrate_vm("db").id, timeout_seconds=SECONDS)
        assert operation.state is OperationState.COMPLETED, operation.message
        await_cpus(second, "db", "CPU 0", {8, 9})
        await_cpus(second, "rival", "qemu", {0, 1, 6, 7, 10, 11})
        await_cpus(first, "web", "", ALL_CPUS)
        assert preferred_nodes(second, "db") == {"1"}
        await_share(second, "db")
        assert boots([wait_for_count(second, uuid)]) == 0, "the guest has kept its memory"

        start(client, "wide", first.name, vcpus=4)
    for vcpu, cpus in enumerate(({2, 3}, {4, 5}, {8, 9}, {10, 11})):
        await_cpus(first, "wide", f"CPU {vcpu}", cpus)
    assert preferred_nodes(first, "wide") == {"0", "1"}
    assert "2 nodes" in first.run("virsh qemu-monitor-command wide --hmp info numa")
    assert denials(first) == denials(second) == []
