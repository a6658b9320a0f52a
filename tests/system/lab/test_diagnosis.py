"""``verify`` and the support archive show a full quota, on a host with the packaged unit."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from tests.daemon.test_support import unpack
from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT
from tests.system.lab.package.hosts import Hosts

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]

IMAGE = ROOT / ".cache/guest/tiny-debian.qcow2"
SET_UP = """set -e
blixard network create backend --tenant acme
blixard quota set acme --vms 1
head -c 1M /dev/urandom >/var/disk.raw
blixard image import /var/disk.raw --name disk --version 1 --tenant acme
blixard vm create only --tenant acme --image disk --memory 64MiB --nic network=backend
blixard vm stop only --force
"""


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    subprocess.run([ROOT / "scripts/guest-image", IMAGE], check=True)
    lab = Lab("pytest-diagnosis")
    try:
        lab("down")
        lab("up", "--hosts", "1")
        yield Hosts(lab, collections=ROOT)
    finally:
        lab("down")


def test_a_full_quota_is_named(hosts: Hosts) -> None:
    hosts.write_inventory({"node1": {}}, [])
    hosts.run("node1", SET_UP)
    (failed,) = (row for row in hosts.verify(image=IMAGE) if row["status"] == "fail")
    assert failed["subject"] == "backend"
    assert failed["detail"].startswith("not tested")
    assert failed["remedy"].startswith("Raise the quota")

    hosts.run("node1", "blixard support /var/support.tar.gz")
    files = unpack((hosts.lab.disk("node1") / "var/support.tar.gz").read_bytes())
    assert '"missing": {}' in files["summary.json"]
    for name, text in {
        "verify.json": "Raise the quota",
        "failed-requests.jsonl": "quota vms of tenant acme",
        "records-networks.jsonl": "backend",
        "nftables.txt": "table",
        "qemu.log": "guest=only",
    }.items():
        assert text in files[f"nodes/node1/{name}"], name
