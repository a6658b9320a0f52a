"""Follows the remedies that advise a host's own programs, such as systemctl, on lab hosts."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.model.problem import Problem
from blixard.model.vm import VmSpec, WaitCondition
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
from tests.support.programs.daemon import ROOT
from tests.support.storage.ceph import Ceph
from tests.system.lab.ha.cluster import (
    IMAGE,
    STORE,
    TIMEOUT_SECONDS,
    HaCluster,
    ha_cluster,
    restart_daemon,
    set_unit_options,
    wait_for,
)
from tests.system.lab.moves.host import Host
from tests.system.lab.shared_storage import rbd
from tests.system.lab.test_pools import assert_no_write_is_lost

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

NODE = "node3"


@pytest.fixture(scope="module")
def lab() -> Iterator[HaCluster]:
    with ha_cluster("pytest-advice", os.environ.get("BLIXARD_ADVICE_LAB", "")) as running:
        running.reset()
        running.start_guests([NODE], ha=False)
        yield running


@pytest.fixture
def cluster(lab: HaCluster) -> Iterator[HaCluster]:
    """A cluster with a guest, which no remedy may disturb."""
    yield lab
    lab.wait_counting(lab.guests)
    lab.check_kept_memory(lab.guests)


def problems(cluster: HaCluster, kind: str) -> list[Problem]:
    return [found for found in cluster.client.problems().problems if found.kind == kind]


def commands(remedy: str) -> list[str]:
    return re.findall(r"(?<!\w)'(\w+ [^']+)'", remedy)


def wait_advice(cluster: HaCluster, kind: str) -> list[str]:
    (problem,) = wait_for(lambda: problems(cluster, kind), f"{kind} is listed")
    (command,) = commands(problem.remedy)
    return shlex.split(command)


def wait_cleared(cluster: HaCluster, kind: str) -> None:
    wait_for(lambda: not problems(cluster, kind), f"{kind} has cleared")


def test_hung_libvirtd(cluster: HaCluster) -> None:
    host = cluster.hosts[NODE]
    host.run("systemctl", "kill", "--kill-whom=main", "--signal=STOP", "libvirtd")
    host.run(*wait_advice(cluster, "node_unhealthy"), seconds=TIMEOUT_SECONDS)
    wait_cleared(cluster, "node_unhealthy")


def test_daemon_that_waits_for_libvirtd(cluster: HaCluster) -> None:
    host, units = cluster.hosts[NODE], ("libvirtd.socket", "libvirtd.service")
    host.run("systemctl", "mask", "--now", *units)
    restart_daemon(host)
    command = wait_advice(cluster, "node_not_ready")
    wait_for(lambda: "waiting for the hypervisor" in host.run(*command), "the cause is logged")
    host.run("systemctl", "unmask", *units)
    host.run("systemctl", "start", *units)
    wait_cleared(cluster, "node_not_ready")


def test_stopped_relay(cluster: HaCluster) -> None:
    host, files = cluster.hosts[NODE], "/etc/blixard-relay"
    for name in ("systemd/blixard-relay.service", "sysusers.d/blixard-relay.conf"):
        target = f"/usr/lib/{name.replace('systemd/', 'systemd/system/')}"
        host.path(target).write_text((ROOT / "packaging" / name).read_text())
    host.run("systemd-sysusers")
    host.run("install", "-d", "-m2750", "-gblixard-relay", files)
    host.run("blixard", "relay", "init", "--name", host.address)
    host.run("install", "-m600", f"{files}/tokens", "/etc/blixard/relay-token")
    settings = (
        f"HOME_RELAY=https://{host.address}",
        f"RELAY_CA_FILE={files}/ca.pem",
        "RELAY_TOKEN_FILE=/etc/blixard/relay-token",
    )
    lines = (f"Environment=BLIXARD_TRANSPORT_IROH_{setting}" for setting in settings)
    set_unit_options(host, "blixardd", "relay", *lines)
    restart_daemon(host)
    assert "inactive (dead)" in host.run(*wait_advice(cluster, "relay_unreachable"), check=False)
    host.run("systemctl", "start", "blixard-relay")
    wait_cleared(cluster, "relay_unreachable")


@pytest.fixture(scope="module")
def ceph(lab: HaCluster) -> Ceph:
    return rbd.add_rbd_pool(lab)


def test_full_ceph_pool(cluster: HaCluster, ceph: Ceph) -> None:
    guest = rbd.start_rbd_guest(cluster, NODE)
    ceph.set_quota(rbd.CEPH_POOL, 100)
    program, *arguments = wait_advice(cluster, "pool_degraded")
    assert program == "ceph"
    assert f"pool '{rbd.CEPH_POOL}' is full" in ceph(*arguments)
    ceph.set_quota(rbd.CEPH_POOL, 0)
    wait_cleared(cluster, "pool_degraded")
    cluster.wait_counting([guest])
    assert_no_write_is_lost(cluster, guest)


def test_restore_spares_an_image_that_another_host_has_open(cluster: HaCluster, ceph: Ceph) -> None:
    client = cluster.client
    vm = client.create_vm(VmSpec(name="open", image=IMAGE, pool=rbd.POOL), on_node=NODE)
    client.wait_vm("open", [WaitCondition.STOPPED], timeout_seconds=TIMEOUT_SECONDS)
    client.init_vm_backup_store(STORE, node=NODE)
    client.backup_vm("open")
    image = rbd.image_of(ceph, vm.uuid)
    watch = ["rbd", "--conf", f"{ceph.directory}/ceph.conf", "watch", image]
    with subprocess.Popen(watch, stdin=subprocess.PIPE) as watcher:
        wait_for(lambda: "watcher=" in ceph.rbd("status", image), "the image is open")
        with pytest.raises(BlixardError, match=r"is open on host .* end the program"):
            client.restore_vm("open", replace=True)
        watcher.communicate(b"\n")
    assert client.restore_vm("open", replace=True).uuid == vm.uuid


@pytest.fixture
def own_clocks(tmp_path: Path) -> Iterator[Lab]:
    """Two nodes with their own kernels, because containers share this machine's clock."""
    lab = Lab("pytest-clocks")
    try:
        lab("down")
        lab("up", "--own-kernels", "--hosts", "2")
        LabCluster(lab, ("node1", "node2"), tmp_path)
        source = f"server {Host(lab, 'node1').address} minpoll 0 maxpoll 0\nmakestep 1 3"
        for node, settings in {"node1": "local stratum 3\nallow", "node2": source}.items():
            lab.run_on(node, f"mkdir /etc/chrony && echo '{settings}' >/etc/chrony/chrony.conf")
        lab("install", "chrony")
        lab.run_on("node1", "systemctl start chrony")
        yield lab
    finally:
        lab("down")


def test_wrong_clock(own_clocks: Lab) -> None:
    def remedies() -> list[str]:
        status = json.loads(own_clocks.try_run("ssh", "node1", "blixard status -o json").stdout)
        return [found["remedy"] for found in status["problems"] if found["kind"] == "clock_skew"]

    own_clocks.run_on("node1", "blixard quota set kept --vms 7")
    own_clocks.run_on("node2", "systemctl disable --now chrony; date --set '+20 minutes'")
    (remedy,) = wait_for(remedies, "the skew is listed")
    start_service, step_clock = commands(remedy)
    own_clocks.run_on("node2", start_service)
    wait_for(lambda: not remedies(), "the started service has corrected the clock")

    # After its first measurements, chrony corrects the clock only gradually.
    own_clocks.run_on("node2", "chronyc makestep 1 0; date --set '+20 minutes'")
    wait_for(remedies, "the skew is listed again")
    wait_for(
        lambda: re.search(
            r"\d{4}\.\d+ seconds fast", own_clocks.run_on("node2", "chronyc tracking")
        ),
        "chrony has measured the skew",
    )
    own_clocks.run_on("node2", step_clock)
    wait_for(lambda: not remedies(), "the step has corrected the clock")
    assert "kept" in own_clocks.run_on("node2", "blixard quota list")
