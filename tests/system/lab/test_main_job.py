"""Bare hosts become a cluster, and reboot under a real guest. The playbooks have their defaults."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator

import pytest

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

HOSTS = ("node1", "node2", "node3")
GUEST_IMAGE = ROOT / ".cache/guest/tiny-debian.qcow2"
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


@pytest.fixture
def lab() -> Iterator[Lab]:
    subprocess.run([ROOT / "scripts/guest-image", GUEST_IMAGE], check=True, capture_output=True)
    lab = Lab("main-job")
    try:
        lab("down")
        lab("up", "--bare", "--with-libvirt", "--release", "trixie")
        yield lab
    finally:
        lab("down")


def play(lab: Lab, playbook: str) -> None:
    subprocess.run(
        [ROOT / ".venv/bin/ansible-playbook", "-i", "inventories/lab", f"playbooks/{playbook}.yml"],
        cwd=ROOT,
        env=os.environ | {"BLIXARD_LAB": lab.name},
        stdin=subprocess.DEVNULL,
        check=True,
    )


def guest_boot_id(lab: Lab) -> str:
    lab.run_on("node1", "blixard vm wait web --for agent --timeout 10m")
    return lab.run_on("node1", f"blixard vm exec web -- {BOOT_ID}")


def test_bootstrapped_hosts_reboot_under_a_running_guest(lab: Lab) -> None:
    play(lab, "bootstrap")
    (lab.directory / "shared/tiny.qcow2").write_bytes(GUEST_IMAGE.read_bytes())
    lab.run_on("node1", "blixard image import /mnt/shared/tiny.qcow2 --name tiny --version 1")
    lab.run_on("node2", "blixard vm create web --image tiny:1 --memory 160MiB --node node2 --start")
    guest = guest_boot_id(lab)
    assert re.fullmatch(r"[0-9a-f-]{36}", guest)
    before = {lab.run_on(host, f"touch /run/reboot-required; {BOOT_ID}") for host in HOSTS}

    play(lab, "rolling_migration")

    assert before.isdisjoint(lab.run_on(host, BOOT_ID) for host in HOSTS)
    assert guest_boot_id(lab) == guest
    assert [len(lab.run_on(host, "virsh list --uuid").split()) for host in HOSTS] == [0, 1, 0]
    _, *rows = lab.run_on("node3", "blixard node list").splitlines()
    assert [row.split()[:2] for row in rows] == [[host, "active"] for host in HOSTS]
