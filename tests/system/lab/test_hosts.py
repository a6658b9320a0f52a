"""The lab's hosts, and the faults that scripts/lab can inject."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.hypervisor.hosts import boot_sector
from tests.support.clusters.lab import Lab
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.host import Host

# Building the base image takes minutes, once. After that, this file takes about a minute.
pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]


def traces(number: str) -> list[str]:
    """List a lab's mounts, links, cgroups, processes and files on this machine."""
    machine = f"lab{number}-"
    mounts = [
        line
        for line in Path("/proc/self/mounts").read_text().splitlines()
        if "/.lab/pytest/" in line
    ]
    links = [
        link.name for link in Path("/sys/class/net").iterdir() if link.name == f"blixlab{number}"
    ]
    groups = [str(path) for path in Path("/sys/fs/cgroup").glob(f"**/{machine}*")]
    processes = [
        command
        for path in Path("/proc").glob("[0-9]*/cgroup")
        if f"/{machine}" in read(path) and (command := read(path.with_name("cmdline")))
    ]
    files = [str(path) for path in Path("/run/systemd/nspawn").glob(f"*/{machine}*")]
    return mounts + links + groups + processes + files


def read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:  # the process has ended
        return ""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """A lab with Debian 13 and Debian 12, created by an `up` that follows a killed `up`."""
    lab = Lab("pytest")
    lab("down")
    mixed = ("up", "--hosts", "2", "--release", "trixie,bookworm")
    killed = subprocess.Popen([ROOT / "scripts/lab", "--name", "pytest", *mixed])
    wait_until(lambda: lab.disk("node1").exists())
    killed.send_signal(signal.SIGKILL)
    killed.wait()
    try:
        lab("up", "--hosts", "2")
        yield lab
        number = (lab.directory / "number").read_text().strip()
        assert traces(number)
    finally:
        lab("down")
    assert traces(number) == []
    assert not lab.directory.exists()


def cluster_of(lab: Lab, host: str) -> dict[str, Any]:
    """Return the cluster status that a host's node reports."""
    found: dict[str, Any] = json.loads(lab.run_on(host, "blixard status -o json"))["cluster"]
    return found


def test_each_host_runs_its_own_node(lab: Lab) -> None:
    first, second = (cluster_of(lab, host) for host in ("node1", "node2"))
    assert (first["leader"], second["leader"]) == ("node1", "node2")
    assert first["cluster_id"] != second["cluster_id"]
    assert f"running leader in {first['cluster_id'][:8]}" in lab.status()["node1"]


def test_each_host_has_the_requested_debian_release(lab: Lab) -> None:
    command = ". /etc/os-release && echo $VERSION_CODENAME"
    found = [lab.run_on(host, command) for host in ("node1", "node2")]
    assert found == ["trixie", "bookworm"]
    assert [line.split()[-1] for line in lab.status().values()] == found
    refused = lab.try_run("up", "--release", "bookworm")
    assert "node1 runs trixie, and its release cannot be changed" in refused.stderr


def test_up_again_changes_nothing(lab: Lab) -> None:
    command = "systemctl show -P ActiveEnterTimestampMonotonic blixardd ssh systemd-networkd"
    before = lab.run_on("node1", command)
    lab("up")
    assert lab.run_on("node1", command) == before


def test_guest_restarts_after_a_power_loss(lab: Lab) -> None:
    """The daemon starts the guest from its systemd sandbox, and the libvirt hook allows that."""
    sector = b64encode(boot_sector(heeds_power_button=True)).decode()
    lab.run_on("node1", f"echo {sector} | base64 -d >disk.raw && truncate -s 4M disk.raw")
    lab.run_on("node1", "blixard image import disk.raw --name disk --version 1")
    lab.run_on("node1", "blixard vm create web --image disk:1 --memory 32MiB")
    lab("kill", "node1")
    lab("start", "node1")
    lab.run_on("node1", "blixard vm wait web")
    assert lab.run_on("node1", "virsh -q domstate web") == "running"
    lab.run_on("node1", "blixard vm delete web --force --yes")
    lab.run_on("node1", "blixard image delete disk:1 --yes")


def ansible(lab: Lab, *args: str) -> str:
    """Run an Ansible module on all hosts, and return one line of output per host."""
    result = subprocess.run(
        [ROOT / ".venv/bin/ansible", "-i", ROOT / "inventories/lab", "all", "-o", *args],
        cwd=ROOT,
        env={**os.environ, "BLIXARD_LAB": lab.name},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def test_ansible_reaches_all_hosts(lab: Lab) -> None:
    assert ansible(lab, "-m", "ping").count("SUCCESS") == 2


def test_ansible_does_not_confuse_hosts_of_different_labs(lab: Lab) -> None:
    """Ansible keeps connections open for a minute, and every lab has a node1."""
    command = ("-a", "cat /etc/machine-id")
    assert lab.run_on("node1", "cat /etc/machine-id") in ansible(lab, *command)
    other = Lab("pytest-other")
    try:
        other("up", "--hosts", "1", "--release", "trixie")
        assert other.run_on("node1", "cat /etc/machine-id") in ansible(other, *command)
    finally:
        other("down")


def test_partition_drops_packets_in_the_given_directions(lab: Lab) -> None:
    def reaches(sender: str, other: str) -> tuple[bool, bool]:
        """Return whether a ping arrives, and whether its sender gets the reply."""
        count = "awk '/^Icmp:/ && n++ {print $10}' /proc/net/snmp"  # InEchos
        before = lab.run_on(other, count)
        answered = lab.try_run("ssh", sender, f"ping -c 1 -W 3 {other}").returncode == 0
        return lab.run_on(other, count) != before, answered

    # Use static ARP entries, because ARP cannot work across a one-way partition.
    for host, other in (("node1", "node2"), ("node2", "node1")):
        mac = lab.run_on(other, "cat /sys/class/net/host0/address")
        address = lab.run_on(other, "hostname -I")
        lab.run_on(host, f"ip neigh replace {address} lladdr {mac} dev host0 nud permanent")
    assert reaches("node1", "node2") == (True, True)
    lab("cut", "node1", "node2", "--one-way")
    assert reaches("node1", "node2") == (False, False)
    assert reaches("node2", "node1") == (True, False)
    assert lab.status()["node1"].endswith("cannot send to node2")
    lab("cut", "node1")
    assert reaches("node2", "node1") == (False, False)
    assert lab.status()["node1"].endswith("cut from node2")
    lab("heal")
    assert reaches("node2", "node1") == (True, True)
    lab("cut", "node1", "node2", "--one-way")
    lab("heal", "node2", "node1")
    assert reaches("node2", "node1") == (True, True)


def test_frozen_host_makes_no_progress_until_thawed(lab: Lab) -> None:
    lab.run_on("node2", "systemd-run sh -c 'while sleep 0.02; do date +%s%N >/var/tick; done'")
    tick = lab.disk("node2") / "var" / "tick"
    wait_until(tick.exists)
    lab("freeze", "node2")
    assert "frozen" in lab.status()["node2"]
    last_tick = tick.read_text()
    time.sleep(1)
    assert tick.read_text() == last_tick
    refused = lab.try_run("up")
    assert "node2 is frozen" in refused.stderr
    lab("thaw", "node2")
    wait_until(lambda: tick.read_text() != last_tick)


HOLD = """
import socket, time
connection = socket.create_connection(("node2", 22))
time.sleep(3600)
"""


def test_killed_host_keeps_its_disk_and_closes_no_connections(lab: Lab) -> None:
    before = cluster_of(lab, "node2")
    lab.run_on("node2", "echo kept >/srv/file; sync")
    lab.run_on("node1", f"systemd-run python3 -c '{HOLD}'")
    connections = "ss -Htn state established dst $(getent hosts node2 | cut -d' ' -f1)"
    wait_until(lambda: lab.run_on("node1", connections))
    lab("kill", "node2")
    assert "off" in lab.status()["node2"]
    assert lab.run_on("node1", connections)
    lab("start", "node2")
    assert lab.run_on("node2", "cat /srv/file") == "kept"
    assert cluster_of(lab, "node2")["cluster_id"] == before["cluster_id"]


OPEN_WATCHDOG = """
import fcntl, os, struct, sys, time
device = os.open("/dev/watchdog", os.O_WRONLY)
print(*struct.unpack("i", fcntl.ioctl(device, 0xC0045706, struct.pack("i", 3))))  # WDIOC_SETTIMEOUT
for _ in range(8):
    time.sleep(0.5)
    os.write(device, sys.argv[1].encode())
"""


def test_watchdog_resets_its_host_unless_it_is_fed_or_stopped(lab: Lab) -> None:
    host = Host(lab, "node2")
    first_boot = host.init
    assert host.run("python3", "-c", OPEN_WATCHDOG, "V") == "3\n"  # "V" stops it when it is closed
    time.sleep(4)
    assert (host.init, host.resets) == (first_boot, [])
    host.run("python3", "-c", OPEN_WATCHDOG, "1")
    wait_until(lambda: host.init not in {0, first_boot})
    assert len(host.resets) == 1
    wait_until(lambda: "leader" in lab.status()["node2"])
    assert lab.status()["node2"].endswith("watchdog resets: 1")
