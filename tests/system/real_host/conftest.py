"""One real host and one VM for all tests of this directory, since each costs minutes."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec
from tests.support.clusters.real_host import RealHost, await_guest
from tests.support.programs.daemon import ROOT

LEAD_SECONDS = 1800
GUEST_IMAGE = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
SPEC = VmSpec(
    name="web1",
    image="tiny:1",
    memory_mib=256,
    nics=(NicSpec(network="nat"),),
    disks=(DiskSpec(volume="data", size_mib=16),),
)


@pytest.fixture(scope="session")
def host() -> Iterator[RealHost]:
    """A fresh host. With REAL_HOST=running, the host that is up already, which then stays up."""
    host = RealHost()
    if os.environ.get("REAL_HOST") == "running":
        yield host
        return
    try:
        host("up", str(Path(__file__).with_name("blixard.toml")))
        yield host
        print(host.run("journalctl --quiet --no-pager --lines 200 --unit blixardd"))
    finally:
        host("down")


@pytest.fixture(autouse=True)
def clock_ahead(request: pytest.FixtureRequest) -> None:
    """Advance a clock that has fallen behind, because the daemon rejects future request IDs."""
    if "host" in request.fixturenames:
        host: RealHost = request.getfixturevalue("host")
        if int(host.run("date +%s")) < time.time() + LEAD_SECONDS / 2:
            host.run(f"timedatectl set-time @{int(time.time()) + LEAD_SECONDS}")


@pytest.fixture(scope="session")
def client(host: RealHost) -> Iterator[Client]:
    with host.client() as client:
        yield client


@pytest.fixture(scope="session")
def vm(client: Client) -> str:
    """The name of a running VM whose guest agent answers."""
    subprocess.run([ROOT / "scripts" / "guest-image", GUEST_IMAGE], check=True)
    client.upload_image(GUEST_IMAGE, "tiny", "1")
    client.create_vm(SPEC, power=Power.RUNNING)
    await_guest(client, SPEC.name)
    return SPEC.name
