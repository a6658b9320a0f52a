"""A real guest keeps its weight, its limit and a core of its own through moves and reverts."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.hypervisor.host.cpu_topology import parse_cpu_list, read_topology
from blixard.hypervisor.libvirt.domain.cpu_share import is_cgroup_v1
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.moves.guest import boot_sector

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(1800)]

TIMEOUT_SECONDS = 180


@pytest.fixture
def env() -> Iterator[LabEnvironment]:
    if sum(len(numa.cores) - 1 for numa in read_topology()) < 1:
        pytest.skip("this machine has no core to dedicate")
    with lab_environment("pytest-cpus") as lab:
        yield lab


def allowed_cpus(env: LabEnvironment, name: str, thread: str) -> set[int]:
    """Return the host CPUs of a guest's threads whose names start with `thread`."""
    script = (
        f"cd /proc/$(cat /run/libvirt/qemu/{name}.pid)/task; "
        f"for id in *; do grep -qs '^{thread}' $id/comm && "
        "awk '/Cpus_allowed_list/ { print $2 }' $id/status; done; true"
    )
    lists = env.hosts[env.client().vm(name).node].run("sh", "-c", script).split()
    return {cpu for text in lists for cpu in parse_cpu_list(text)}


def share(env: LabEnvironment, name: str) -> tuple[float, int, int]:
    """Return the relative weight, the total quota and the quota of each vCPU."""
    host = env.hosts[env.client().vm(name).node]
    text = host.run("virsh", "schedinfo", name)
    values = dict(line.replace(" ", "").split(":") for line in text.strip().splitlines())
    quotas = (int(values[key]) for key in ("global_quota", "vcpu_quota"))
    total, each = (quota if 0 < quota < 1 << 40 else 0 for quota in quotas)
    # libvirt leaves the weight to systemd, which does not manage the CPU controller in a container.
    setting, default = ("CPUShares", 1024) if is_cgroup_v1() else ("CPUWeight", 100)
    weight = host.run("systemctl", "show", "--value", "-p", setting, f"machine-qemu*{name}.scope")
    return 1 if "not set" in weight else int(weight) / default, total, each


def test_the_settings_survive_a_migration_and_a_revert(env: LabEnvironment, tmp_path: Path) -> None:
    client, topology = env.client(), read_topology()
    everywhere = {cpu for numa in topology for core in numa.cores for cpu in core}
    (tmp_path / "disk").write_bytes(boot_sector())
    client.upload_image(tmp_path / "disk", "cpus", "1")
    for name, node in (("db", "node1"), ("web1", "node1"), ("web2", "node2")):
        spec = VmSpec(name=name, image="cpus", memory_mib=32, cpu_weight=200 * (name == "db"))
        client.create_vm(spec, power=Power.RUNNING, on_node=node)
        client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=TIMEOUT_SECONDS)

    def observe(neighbour: str) -> tuple[set[int], set[int], set[int], tuple[float, int, int]]:
        threads = (("db", "CPU "), ("db", "qemu"), (neighbour, ""))
        own, emulator, others = (allowed_cpus(env, *thread) for thread in threads)
        return own, emulator, others, share(env, "db")

    def wait_until_alone(neighbour: str, what: str) -> None:
        wait_until(
            lambda: observe(neighbour),
            f"db has its core {what}",
            TIMEOUT_SECONDS,
            holds=lambda seen: seen[1:] == (*(everywhere - seen[0],) * 2, (2, 50_000, 0)),
        )

    settings = VmSpec(name="db", dedicated_cpus=True, cpu_limit=0.5)
    client.update_vm(settings, update_mask=["dedicated_cpus", "cpu_limit"])
    wait_until_alone("web1", "on node1")
    snapshots = {"web1": "confined", "db": "pinned"}
    for name, snapshot in snapshots.items():
        client.create_snapshot(name, snapshot)
        client.wait_snapshot(name, snapshot)

    env.migrate(client.vm("db"), "node2")
    wait_until_alone("web2", "on node2")
    wait_until(lambda: allowed_cpus(env, "web1", "") == everywhere, "web1 is free", TIMEOUT_SECONDS)

    for name, snapshot in snapshots.items():
        client.revert_vm(name, snapshot)
        client.wait_snapshot(name, snapshot)
    wait_until_alone("web2", "after the revert")
    wait_until(lambda: allowed_cpus(env, "web1", "") == everywhere, "web1 is free", TIMEOUT_SECONDS)

    client.update_vm(VmSpec(name="db"), update_mask=["cpu_weight", "cpu_limit"])
    wait_until(lambda: share(env, "db") == (1, 0, 0), "db has the defaults", TIMEOUT_SECONDS)
    wait_until(
        lambda: any(point.cpu_wait_percent for point in client.vm_usage("db").points),
        "the history has a waiting time",
        TIMEOUT_SECONDS,
    )
