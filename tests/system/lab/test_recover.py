"""The playbook recover on three hosts that the playbook bootstrap has set up."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model.vm import Power
from tests.hypervisor.agent_guests import IMAGE
from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment
from tests.system.lab.moves.host import Host
from tests.system.lab.uefi_guest import NAME, SPEC, UefiGuest

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3 * TIMEOUT_S)]

POOL_PATH = "/mnt/shared/fast"
"""Outside the hosts' own disks, so that the pool survives a reinstallation."""
WAIT_SECONDS = 300
ENVIRONMENT = {
    "ANSIBLE_NOCOLOR": "1",
    "ANSIBLE_PIPELINING": "1",
    # Without keepalives, SSH waits forever on an earlier run's connection to a killed host.
    "ANSIBLE_SSH_ARGS": "-o ControlMaster=auto -o ControlPersist=60s -o ServerAliveInterval=15",
    "ANSIBLE_TIMEOUT": "60",
}


@pytest.fixture
def lab() -> Iterator[Lab]:
    lab = Lab("recover")
    try:
        lab("up", "--bare", "--with-libvirt")
        yield lab
    finally:
        lab("down")


@cache
def wheel() -> str:
    return subprocess.check_output(
        [sys.executable, ROOT / "scripts/build-wheel"], text=True
    ).strip()


def play(lab: Lab, playbook: str, *options: str, fails: bool = False) -> str:
    program = [ROOT / ".venv/bin/ansible-playbook", "-i", "inventories/lab"]
    done = subprocess.run(
        [*program, f"blixard.core.{playbook}", f"-eblixard_wheel={wheel()}", *options],
        cwd=ROOT,
        env=os.environ | ENVIRONMENT | {"BLIXARD_LAB": lab.name},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    print(done.stdout, done.stderr)
    assert bool(done.returncode) == fails
    return " ".join(done.stdout.split())


def recover(lab: Lab, *options: str) -> str:
    """Confirm the plan of check mode as AWX does, and return that plan."""
    plan = play(lab, "recover", "--check", *options)
    (plan_id,) = set(re.findall(r"plan-[0-9a-f]{8}", plan))
    play(lab, "recover", f"-eblixard_recover_confirm={plan_id}", *options)
    return plan


def voters(lab: Lab, seen_by: str = "node1") -> dict[str, int]:
    members = json.loads(lab.run_on(seen_by, "blixard cluster status -o json"))["members"]
    return {member["name"]: member["id"] for member in members if member["votes"]}


def create_guest(env: LabEnvironment) -> None:
    client, guest = env.client("node1"), UefiGuest(env, "node1")
    env.lab.run_on("node1", f"mkdir -p {POOL_PATH}")
    env.lab.run_on("node1", f"blixard pool create fast --path {POOL_PATH} --plain-directory")
    wait_until(
        lambda: not any(node.problem for node in client.pool("fast").nodes), seconds=WAIT_SECONDS
    )
    client.upload_image(IMAGE, "tiny", "1")
    client.create_vm(replace(SPEC, pool="fast"), power=Power.RUNNING, on_node="node3")
    guest.store("original")
    guest.snapshot("early")
    guest.store("modified")
    pool = env.lab.directory / "shared/fast"
    wait_until(
        lambda: any(b"modified" in copy.read_bytes() for copy in pool.rglob("boot-*.state")),
        "the TPM state is in the pool",
        WAIT_SECONDS,
    )


def reinstall(lab: Lab, name: str) -> None:
    lab("kill", name)
    shutil.rmtree(lab.directory / "hosts" / name)
    lab("up", "--hosts", "3")


def lose_log(lab: Lab, name: str) -> None:
    lab.run_on(name, "rm -r /var/lib/blixard/raft && systemctl kill --signal=KILL blixardd")


def check_reinstallation(env: LabEnvironment) -> None:
    lab, guest = env.lab, UefiGuest(env, "node1")
    before, uuid = voters(lab), env.client("node1").vm(NAME).uuid
    reinstall(lab, "node3")
    assert "Nothing was changed" in play(lab, "recover", fails=True)
    assert not Host(lab, "node3").path("/var/lib/blixard").exists()
    assert f"VM {NAME} has its disks in a pool that has survived" in recover(lab)
    wait_until(lambda: voters(lab).keys() == before.keys(), seconds=WAIT_SECONDS)
    assert voters(lab)["node3"] != before["node3"]
    vm = env.client("node1").vm(NAME)
    assert (vm.uuid, vm.node) == (uuid, "node3")
    guest.check("modified", memory=False)
    guest.revert("early")
    guest.check("original")


def check_lost_logs(lab: Lab) -> None:
    """One, two and then all three hosts lose their Raft logs, under the running guest."""
    process = Host(lab, "node3").find("qemu-system", "guest=")
    assert process
    for names, step in (
        (["node3"], "Replace the member node3"),
        (["node1", "node3"], "recover the cluster from the newest"),
        (["node1", "node2", "node3"], "Rebuild the cluster"),
    ):
        for name in names:
            lose_log(lab, name)
        assert step in recover(lab)
        wait_until(lambda: len(voters(lab)) == len(lab.status()), seconds=WAIT_SECONDS)
        assert "running" in lab.run_on("node1", f"blixard vm show {NAME}")
        assert Host(lab, "node3").find("qemu-system", "guest=") == process
    lab.run_on("node1", "blixard cluster recovery resume")


def check_unreachable_host(lab: Lab) -> None:
    lab("kill", "node3")
    output = play(lab, "recover")
    assert "There is nothing to recover" in output and "Node node3 and its VMs" in output


def test_a_reinstalled_host_gets_its_guest_back(lab: Lab, tmp_path: Path) -> None:
    play(lab, "bootstrap")
    with LabEnvironment(lab, tmp_path) as env:
        create_guest(env)
        check_reinstallation(env)
    check_lost_logs(lab)
    check_unreachable_host(lab)
