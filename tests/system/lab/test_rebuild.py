"""The playbook rebuild_cluster on three hosts that lose their Raft logs under running guests."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import VmState
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
from tests.support.programs.daemon import ROOT
from tests.support.storage.ceph import Ceph, rbd_pool_spec
from tests.support.waiting import wait_until
from tests.system.lab.moves.host import Host
from tests.system.lab.sequences import guest
from tests.system.lab.sequences.model import Fill
from tests.system.lab.shared_storage.rbd import CEPH_POOL, POOL, checksum, image_of

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

NAMES = ("node1", "node2", "node3")
VMS = {"web": "--node node1", "db": f"--node node2 --pool {POOL}", "app": "--node node3"}
WAIT_SECONDS = 600


@pytest.fixture
def lab() -> Iterator[Lab]:
    lab = Lab("rebuild")
    try:
        lab("up")
        yield lab
    finally:
        lab("down")


def connect(lab: Lab) -> Client:
    return Client(
        f"unix://{Host(lab, 'node1').path('/run/blixard/api.sock')}", timeout=WAIT_SECONDS
    )


def play(lab: Lab, *options: str, fails: bool = False) -> str:
    program = ROOT / ".venv/bin/ansible-playbook"
    done = subprocess.run(
        [program, "-i", "inventories/lab", "blixard.core.rebuild_cluster", *options],
        cwd=ROOT,
        env=os.environ
        | {"BLIXARD_LAB": lab.name, "ANSIBLE_NOCOLOR": "1", "ANSIBLE_TIMEOUT": "120"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    print(done.stdout, done.stderr)
    assert bool(done.returncode) == fails
    return done.stdout


def create_vms(lab: Lab, ceph: Ceph, image: Path) -> None:
    connection = ceph.connection(CEPH_POOL)
    image.write_bytes(guest.BOOT_SECTOR.ljust(2**20, b"\0"))
    with connect(lab) as client:
        client.set_pool(rbd_pool_spec(connection, POOL), ceph_key=connection.key)
        wait_until(
            lambda: not any(node.problem for node in client.pool(POOL).nodes), seconds=WAIT_SECONDS
        )
        client.upload_image(image, "tiny", "1")
    for name, options in VMS.items():
        disks = f"--image tiny --disk 8MiB --volume {name}-data,size=8MiB"
        lab.run_on("node1", f"blixard vm create {name} --memory 64MiB {disks} {options}")
        lab.run_on("node1", f"blixard vm snapshot create {name} before --disk-only")


def records(lab: Lab) -> object:
    with connect(lab) as client:
        wait_until(
            lambda: not any(vm.status.unexamined for vm in client.list_vms()), seconds=WAIT_SECONDS
        )
        vms = client.list_vms()
        assert [vm.status.state for vm in vms] == [VmState.RUNNING] * len(VMS)
        return (
            [(vm.uuid, vm.node, vm.spec, vm.snapshots) for vm in vms],
            [(volume.uuid, volume.attached_to, volume.current_pool) for volume in client.volumes()],
            {member.name: member.role for member in client.members().members},
        )


def lose_log(lab: Lab, name: str) -> None:
    lab.run_on(name, "rm -r /var/lib/blixard/raft && systemctl kill --signal=KILL blixardd")


def test_one_playbook_brings_the_cluster_back(lab: Lab, tmp_path: Path) -> None:
    hosts = [Host(lab, name) for name in NAMES]
    LabCluster(lab, NAMES, tmp_path).wait_converged()
    lab("ceph")
    ceph = Ceph(lab.directory / "ceph", f"{hosts[0].address.rpartition('.')[0]}.1:3300")
    create_vms(lab, ceph, tmp_path / "tiny")
    before, processes = records(lab), [host.find("qemu-system", "guest=") for host in hosts]
    assert all(processes)

    for name in NAMES[1:]:
        lose_log(lab, name)
    assert "node1 has a Raft log" in play(lab, fails=True)
    assert "not part of this run: node1" in play(lab, "--limit=!node1", fails=True)
    lose_log(lab, "node1")
    plan = play(lab, "--check")
    assert all(text in plan for text in ("VM db", "volume db-data", "API tokens"))
    assert not any(host.path("/var/lib/blixard/raft/identity").exists() for host in hosts)

    play(lab)
    assert records(lab) == before
    assert re.findall(r"changed=(\d+)", play(lab)) == ["0"] * len(NAMES)
    lab.run_on("node1", "blixard cluster recovery resume")
    with connect(lab) as client:
        uuid = client.vm("db").uuid
    in_snapshot = checksum(ceph, image_of(ceph, uuid))
    guest.write(hosts[1], uuid, {guest.device_of(""): [Fill(1 << 20, 65536, 7)]})
    assert checksum(ceph, image_of(ceph, uuid)) != in_snapshot
    assert [host.find("qemu-system", "guest=") for host in hosts] == processes

    lab.run_on("node1", "blixard vm snapshot revert db before --yes")
    assert checksum(ceph, image_of(ceph, uuid)) == in_snapshot
