"""The commands of the guide move a writing guest between two clusters."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.guest import boot_sector, counts
from tests.system.lab.moves.host import Host
from tests.system.lab.onto_replica.guest import COUNTING_BYTES, DATA, erase_numbers
from tests.system.lab.sequences import guest
from tests.system.lab.sequences.model import Fill
from tests.system.lab.test_streaming import add_backup_store

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]

GUIDE = ROOT / "docs/guides/live-import.md"


@pytest.fixture
def lab() -> Iterator[Lab]:
    created = Lab("two-clusters")
    try:
        created("up", "--hosts", "2", "--release", "trixie")
        yield created
    finally:
        created("down")


def blixard(host: Host, line: str) -> Any:
    return json.loads(host.run("blixard", *line.split(), "-o", "json", seconds=TIMEOUT_S))


def run_block(lab: Lab, block: str) -> None:
    for name, host in (("old1", "node1"), ("new1", "node2")):
        block = block.replace(f"ssh {name}", f"ssh -F {lab.directory}/ssh_config {host}")
    subprocess.run(["sh", "-ec", block], stdin=subprocess.DEVNULL, check=True)


def test_vm_keeps_its_identity_and_its_last_writes(lab: Lab) -> None:
    section = GUIDE.read_text().partition("\n## Move a VM between clusters\n")[2]
    prepare, switch, finish = re.findall(r"(?ms)^```sh\n(.*?)^```", section)
    old, new = Host(lab, "node1"), Host(lab, "node2")
    for host in (old, new):
        add_backup_store(host)
    image = boot_sector(writing=True).ljust(COUNTING_BYTES, b"\0")
    old.path("/srv/image").write_bytes(image)
    blixard(old, "vm backup init")
    blixard(old, "image import /srv/image --name counting --version 1")
    options = "--memory 64MiB --volume web1-data,size=1MiB --autostart always"
    before = blixard(old, f"vm create web1 --image counting {options}")
    directory = f"{DATA}/vms/{before['uuid']}"

    def counted(host: Host) -> int:
        log = host.path(f"{directory}/console.log").read_text(errors="replace")
        return max(counts(log), default=0)

    wait_until(lambda: counted(old), "the guest runs on the old cluster")
    run_block(lab, prepare)
    guest.write(old, before["uuid"], {guest.device_of("web1-data"): [Fill(0, 4096, 7)]})
    run_block(lab, switch)
    assert sorted(found["incremental"] for found in blixard(old, "vm backup list")) == [False, True]
    last_on_old = counted(old)
    wait_until(lambda: counted(new), "the guest runs on the new cluster")
    run_block(lab, finish)

    assert not blixard(old, "vm list")
    after = blixard(new, "vm show web1")
    assert after["uuid"] == before["uuid"]
    for field in ("nics", "disks", "autostart"):
        assert after["spec"][field] == before["spec"][field]
    blixard(new, "vm stop web1 --grace 60")
    volume = f"{DATA}/volumes/{blixard(new, 'volume show web1-data')['uuid']}.qcow2"
    new.run("qemu-io", "-r", "-c", "read -P 7 0 4096", volume)
    new.run("qemu-img", "convert", "-O", "raw", f"{directory}/root.qcow2", "/srv/disk")
    disk = bytearray(new.path("/srv/disk").read_bytes())
    assert erase_numbers(disk) >= max(last_on_old, counted(new))
    assert disk.startswith(image)
