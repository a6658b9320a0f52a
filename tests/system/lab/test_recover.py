"""The playbook recover on hosts that the playbook bootstrap has set up."""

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
from typing import Any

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
STORAGE = {
    "blixard_pools": [{"name": "fast", "path": POOL_PATH, "plain_directory": True}],
    "blixard_backup_stores": {"nas": "/mnt/shared/nas"},
}


@pytest.fixture
def lab() -> Iterator[Lab]:
    lab = Lab("recover")
    try:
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
    variables = json.dumps({"blixard_wheel": wheel(), **STORAGE})
    done = subprocess.run(
        [*program, f"blixard.core.{playbook}", f"-e{variables}", *options],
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


def bootstrap(lab: Lab, host_count: int) -> None:
    lab("up", "--bare", "--with-libvirt", "--hosts", str(host_count))
    lab.run_on("node1", f"mkdir -p {POOL_PATH}")
    play(lab, "bootstrap")


def create_guest(env: LabEnvironment) -> None:
    client, guest = env.client("node1"), UefiGuest(env, "node1")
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
    host_count = len(lab.status())
    lab("kill", name)
    shutil.rmtree(lab.directory / "hosts" / name)
    lab("up", "--hosts", str(host_count))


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


def create_backed_up_vm(lab: Lab) -> None:
    """Create the stopped VM db in node1's pool. Its backup has the pattern 1."""
    lab.run_on("node1", "head -c 2M /dev/urandom >/root/image")
    lab.run_on("node1", "blixard image import /root/image --name base --version 1")
    lab.run_on(
        "node1",
        "blixard vm create db --image base --memory 64M --pool fast --no-start --node node1",
    )
    run_qemu_io(lab, "write -P 1")
    lab.run_on("node1", "blixard vm backup create db")


def show_vm(lab: Lab, name: str, host: str = "node1") -> dict[str, Any]:
    return json.loads(lab.run_on(host, f"blixard vm show {name} -o json"))


def run_qemu_io(lab: Lab, command: str, host: str = "node1") -> None:
    """Run a command on the only root disk in a host's pool. A read of another pattern fails."""
    lab.run_on(host, "blixard vm wait db --for stopped")
    lab.run_on(host, f"qemu-io -c '{command} 1M 4k' {POOL_PATH}/*-{host}/vms/*-*/root.qcow2")


def test_a_reinstalled_host_gets_its_guest_back(lab: Lab, tmp_path: Path) -> None:
    bootstrap(lab, 3)
    with LabEnvironment(lab, tmp_path) as env:
        create_guest(env)
        check_reinstallation(env)
    check_lost_logs(lab)


def test_an_unreachable_host_counts_as_lost_only_when_it_is_named(lab: Lab) -> None:
    bootstrap(lab, 3)
    create_backed_up_vm(lab)
    lab("kill", "node1")
    wait_until(
        lambda: "node1 (unreachable)" in lab.run_on("node2", "blixard status || true"),
        seconds=WAIT_SECONDS,
    )
    output = play(lab, "recover")
    assert "There is nothing to recover" in output and "Node node1 and its VMs" in output
    assert "Bring the VMs of node1 back" in recover(lab, "-eblixard_recover_lost_nodes=node1")
    node = show_vm(lab, "db", "node2")["node"]
    run_qemu_io(lab, "read -P 1", node)


def test_a_single_host_loses_its_drive_its_log_and_its_system_disk(
    lab: Lab, tmp_path: Path
) -> None:
    bootstrap(lab, 1)
    create_backed_up_vm(lab)
    uuid = show_vm(lab, "db")["uuid"]

    lab.run_on("node1", f"rm -r {POOL_PATH}/*")
    assert "Accept the empty storage" in recover(
        lab, "-eblixard_recover_replaced_drives=node1:fast"
    )
    run_qemu_io(lab, "read -P 1")

    lab.run_on("node1", "blixard cluster backup /mnt/shared/cluster.state")
    state_file = f"-eblixard_recover_state_file={lab.directory}/shared/cluster.state"
    shutil.copytree(lab.disk("node1") / "var/lib/blixard/pki", tmp_path / "pki")
    run_qemu_io(lab, "write -P 2")
    lose_log(lab, "node1")
    assert "Restore the state backup on node1" in recover(lab, state_file)
    run_qemu_io(lab, "read -P 2")

    reinstall(lab, "node1")
    assert "join the hosts" in recover(lab, state_file, f"-eblixard_recover_keys={tmp_path}/pki")
    run_qemu_io(lab, "read -P 2")

    reinstall(lab, "node1")
    assert "import the VMs of the pools fast" in recover(lab)
    run_qemu_io(lab, "read -P 2")
    assert show_vm(lab, "db")["uuid"] == uuid
