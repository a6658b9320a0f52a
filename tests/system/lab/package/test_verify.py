"""The playbook blixard.core.verify, on Debian 12 and 13 hosts that run the Debian package."""

from __future__ import annotations

import json
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.support.waiting import wait_until
from tests.system.lab.package.hosts import Hosts, lab_hosts

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

NODES = ("node1", "node2", "node3")
OPTIONAL_CHECKS = ["link", "backup", "replication", "pool", "network", "migration"]
KEY = "/etc/blixard/nas.key"
# Moves the host's address to a bridge, and mounts the pool, also for later boots.
PREPARE_HOST = f"""set -e
cd /etc/systemd/network
sed s/host0/br0/ 10-host0.network >05-br0.network
printf '[NetDev]\\nName=br0\\nKind=bridge\\nMACAddress=none\\n' >05-br0.netdev
printf '[Match]\\nName=host0\\n[Network]\\nBridge=br0\\n' >05-host0.network
mkdir -p /srv/fast
printf '[Match]\\nOriginalName=br0\\n[Link]\\nMACAddressPolicy=none\\n' >05-br0.link
networkctl reload
echo 'tmpfs /srv/fast tmpfs size=2G,mode=755' >/etc/fstab
mount --all
test -e /mnt/shared/nas.key || blixard vm backup keygen /mnt/shared/nas.key
install -m 600 /mnt/shared/nas.key {KEY}
"""
# Each fault's host, and the commands that plant and remove the fault.
FAULTS = (
    (
        "node2",
        "blixard network create dmz --bridge br9 --node node2 --tenant acme",
        "blixard network delete dmz --yes",
    ),
    ("node3", "ip link set br0 mtu 1400", "ip link set br0 mtu 1500"),
    (
        "node2",
        "nft 'table inet fault { chain input { type filter hook input priority 0;"
        " tcp dport 7004 drop; }; }'",
        "nft delete table inet fault",
    ),
    ("node1", "mount -o remount,ro /srv/fast", "mount -o remount,rw /srv/fast"),
    ("node3", f"mv {KEY} {KEY}.away", f"mv {KEY}.away {KEY}"),
)


def set_up(hosts: Hosts, release: Path, package: Path) -> None:
    backup = {"stores": {"nas": "/mnt/shared/backups"}, "keys": {"nas": KEY}}
    hosts.install_collection(release)
    hosts.write_inventory({node: {"blixard_settings": {"backup": backup}} for node in NODES}, [])
    hosts.play("bootstrap", blixard_deb=package)
    hosts.lab.mirror_guest_packages("node1")
    for node in NODES:
        hosts.run(node, PREPARE_HOST)
    hosts.run("node1", "blixard vm backup init nas")
    hosts.run("node1", "blixard network create lan --bridge br0")
    hosts.run("node1", "blixard pool create fast --path /srv/fast")
    hosts.start_guest("node1")


@pytest.fixture(scope="module")
def cluster(release: Path, package: Path) -> Iterator[Hosts]:
    """Three nodes with a bridge, a pool, an encrypted backup store, and a user's VM on node1."""
    with lab_hosts("deb-verify", "--bare") as hosts:
        set_up(hosts, release, package)
        yield hosts


@pytest.fixture
def hosts(cluster: Hosts) -> Iterator[Hosts]:
    """Checks after each test that the user's guest is undisturbed, and that nothing is left."""
    guests = cluster.guests("node1")
    yield cluster
    lists = "vm image network 'vm backup' 'vm old-disk'"
    listed = cluster.run("node1", f"set -e; for kind in {lists}; do blixard $kind list; done")
    assert "blixard-verify" not in listed
    assert host_leftovers(cluster) == ""
    assert cluster.guests("node1") == guests


def host_leftovers(hosts: Hosts) -> str:
    places = "/var/lib /run/systemd/transient /etc/systemd/system"
    return "".join(hosts.run(node, f"find {places} -maxdepth 2 -name '*verify*'") for node in NODES)


def with_status(results: list[dict[str, Any]], *statuses: str) -> dict[str, str]:
    """Return the details of some results, by check, node and subject."""
    return {
        "{check} {node} {subject}".format(**row).strip(): row["detail"]
        for row in results
        if row["status"] in statuses
    }


def test_a_healthy_cluster_passes(hosts: Hosts) -> None:
    results = hosts.verify()
    assert with_status(results, "fail", "skip") == {}
    passed = with_status(results, "pass")
    for node, following in zip(NODES, (*NODES[1:], NODES[0]), strict=True):
        assert "connection stayed open" in passed[f"migration {node} to {following}"]
        assert {f"backup {node} nas", f"replication {node}", f"network {node} lan"} <= set(passed)
        assert f"pool {node} fast" in with_status(results, "pass", "warn")


def test_five_faults_are_named_and_a_host_with_a_guest_is_not_reset(hosts: Hosts) -> None:
    with ExitStack() as repairs:
        # Without this network, the run also covers the temporary VXLAN network.
        hosts.run("node1", "blixard network delete lan --yes")
        repairs.callback(hosts.run, "node1", "blixard network create lan --bridge br0")
        for node, plant, remove in FAULTS:
            hosts.run(node, plant)
            repairs.callback(hosts.run, node, remove)
        results = hosts.verify(fence_host="node1", skip=["replication"])
    failed = with_status(results, "fail")
    assert "br9" in failed["network node2 dmz"]
    assert "MTU 1400" in failed["link node3 to node1"]
    assert "migration port 7004" in failed["link node1 to node2"]
    assert "read-only" in failed["pool node1 fast"].lower()
    assert KEY in failed["backup node3 nas"]
    assert "other guests: node1" in failed["fencing node1"]
    unaffected = {"network node2 (temporary VXLAN)", "pool node2 fast", "backup node1 nas"}
    assert unaffected <= set(with_status(results, "pass"))


def test_the_hosts_clean_up_after_an_interruption(hosts: Hosts) -> None:
    skip = json.dumps({"blixard_verify_skip": ["link"]})
    with hosts.start_play("verify", "-e", skip) as play:
        assert play.stdout
        assert any("Restore the backup" in line for line in play.stdout)
        play.send_signal(signal.SIGINT)
        play.communicate()
    assert "blixard-verify" in hosts.run("node1", "blixard vm list")
    assert "blixard-verify" in hosts.run("node1", "blixard vm backup list")

    # Bring the time limit forward, because a short limit could end a slow run too early.
    shorten = "sed -i s/^RuntimeMaxSec=1h/RuntimeMaxSec=1/ /run/systemd/transient/blixard-verify.*"
    for node in NODES:
        hosts.run(node, f"{shorten} && systemctl daemon-reload")
    wait_until(lambda: not host_leftovers(hosts), "the hosts have cleaned up", 300)


def test_the_watchdog_resets_the_named_host_and_its_guest_fails_over(hosts: Hosts) -> None:
    # The reset empties the pool's tmpfs, and a node with a lost pool cannot delete old disks.
    hosts.run("node1", "blixard pool delete fast --yes")
    results = hosts.verify(fence_host="node3", skip=OPTIONAL_CHECKS)
    hosts.run("node1", "blixard pool create fast --path /srv/fast")
    assert with_status(results, "fail") == {}
    assert "fencing node3" in with_status(results, "pass")
    resets = hosts.lab.directory.glob("hosts/*/resets")
    assert [file.parent.name for file in resets if file.read_text()] == ["node3"]
