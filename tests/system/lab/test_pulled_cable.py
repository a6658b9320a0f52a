"""A real guest returns to the LAN after its host has lost the cable of its first link."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator

import pytest

from blixard.model.network import NetworkSpec
from blixard.model.pool import PoolSpec
from blixard.model.standby import Protect
from blixard.model.vm import NicSpec, WaitCondition
from tests.support.clusters.lab import Lab
from tests.support.programs.daemon import ROOT
from tests.system.lab.ha.cluster import (
    EXPIRY_SECONDS,
    TIMEOUT_SECONDS,
    HaCluster,
    ha_cluster,
    set_unit_options,
    wait_for,
)
from tests.system.lab.moves.host import Host
from tests.system.lab.test_unhealthy_hosts import MOUNT, mount_pool
from tests.system.lab.test_vxlan import SECONDS

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

EXISTING_LAB = os.environ.get("BLIXARD_LAB", "")
LAB = EXISTING_LAB or "cable"
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def on_switches(script: str) -> None:
    """Run a script in the network namespace of the lab's switch."""
    namespace = Lab(LAB).disk("node1").parents[2] / "net"
    subprocess.run(["nsenter", f"--net={namespace}", "sh", "-ec", script], check=True)


def rewire(host: Host) -> None:
    """Put the host's first link into the guests' bridge, and add a link to a second switch."""
    if host.path(MOUNT).exists():
        return
    standby = f"192.0.2.{host.name.removeprefix('node')}"
    on_switches(f"""
        ip link show second >/dev/null 2>&1 || ip link add second up type bridge
        ip link add to-{host.name} up master second type veth peer host1 netns {host.init}
    """)
    script = f"""
        systemctl mask --runtime --now systemd-networkd.socket systemd-networkd.service
        ip address add {standby}/24 dev host1; ip link set host1 up
        ip link add br0 up address "$(cat /sys/class/net/host0/address)" type bridge
        ip address flush dev host0; ip link set host0 master br0
        ip address add {host.address}/24 dev br0
    """
    host.run("sh", "-ec", script, seconds=TIMEOUT_SECONDS)
    set_unit_options(
        host,
        "blixardd",
        "links",
        f"Environment=BLIXARD_CLUSTER_ADVERTISE_ADDRESS={host.address}:7002",
        f"Environment=BLIXARD_CLUSTER_STANDBY_ADDRESSES={standby}:7002",
    )
    mount_pool(host)


@pytest.fixture
def cluster() -> Iterator[HaCluster]:
    with ha_cluster(LAB, EXISTING_LAB, configure=rewire) as lab:
        lab.reset()
        yield lab


def test_guest_returns_to_the_lan_without_a_reboot(cluster: HaCluster) -> None:
    client = cluster.client
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    client.upload_image(image, "tiny", "1")
    client.set_network(NetworkSpec(name="lan", bridge="br0"))
    client.set_pool(PoolSpec(name="nas", path=MOUNT, shared=True, plain_directory=True))
    wait_for(lambda: not any(n.problem for n in client.pool("nas").nodes), "the pool is usable")
    spec = {"image": "tiny", "memory_mib": 160, "pool": "nas", "nics": (NicSpec(network="lan"),)}
    (guest,) = cluster.create_guests(["node3"], protect=Protect(), **spec)
    client.wait_vm(guest.name, [WaitCondition.AGENT], timeout_seconds=SECONDS)

    def shell(script: str) -> str:
        items = client.exec_vm(guest.name, ("sh", "-c", script))
        return b"".join(item.stdout for item in items).decode()

    prefix = cluster.hosts["node1"].address.rpartition(".")[0]
    shell(f"ip link set eth0 up; ip address add {prefix}.100/24 dev eth0")
    ping = f"ping -c 1 -W 1 {prefix}.1 >/dev/null && echo reached"
    wait_for(lambda: shell(ping), "the guest is on the LAN")
    boot_id = shell(BOOT_ID)
    cluster.wait_protected([guest])
    wait_for(lambda: all(m.standby_addresses for m in client.members().members), "two links")
    cluster.make_leader("node3")

    on_switches("ip link set $(ip -br link | grep -o '^vb-[^@]*node3') down")
    pulled_at = time.time()
    wait_for(lambda: client.vm(guest.name).node != "node3", "the VM has left")
    wait_for(lambda: shell(ping), "the guest is back on the LAN")
    offline = time.time() - pulled_at
    print(f"back on the LAN after {offline:.0f} s; a failover begins after {EXPIRY_SECONDS} s")
    assert shell(BOOT_ID) == boot_id
    cluster.check_no_reset()
    cluster.check_no_expiry()

    def causes() -> set[tuple[str, str]]:
        return {(problem.kind, problem.subject) for problem in client.problems().problems}

    expected = {("link_down", "node/node3"), ("network_unavailable", "network/lan")}
    wait_for(lambda: expected <= causes(), "the problems name the link and the network")
