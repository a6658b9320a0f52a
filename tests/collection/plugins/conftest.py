"""A real daemon with a few VMs, for the plugins that run on the controller."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory


@pytest.fixture(scope="module")
def daemon() -> Iterator[DaemonProcess]:
    """Node n1 with web1, which has an address, and db1, which accepts no inbound connections."""
    with scratch_directory() as root:
        daemon = DaemonProcess(root)
        try:
            daemon.start()
            with Client(daemon.endpoint) as client:
                client.upload_image(small_disk(root), "disk", "1")
                for tier, network in (("web", "nat"), ("db", "user")):
                    spec = VmSpec(
                        name=f"{tier}1",
                        image="disk:1",
                        memory_mib=128,
                        description="{{ 6 * 7 }}",
                        labels={"tier": tier},
                        nics=(NicSpec(network=network),),
                    )
                    client.create_vm(spec, power=Power.RUNNING)
                    client.wait_vm(spec.name, [WaitCondition.RUNNING])
                client.wait_vm("web1", [WaitCondition.ADDRESS])
            yield daemon
        finally:
            daemon.close()


@pytest.fixture
def client(daemon: DaemonProcess) -> Iterator[Client]:
    with Client(daemon.endpoint) as client:
        yield client


def small_disk(directory: Path, fill: bytes = b"d") -> Path:
    disk = directory / "disk.raw"
    disk.write_bytes(fill.ljust(2**20))
    return disk


def damage_an_image(daemon: DaemonProcess, name: str = "rotten") -> None:
    """Corrupt the stored bytes of a new image, and make the daemon detect the corruption."""
    with Client(daemon.endpoint) as client:
        client.upload_image(small_disk(daemon.root, name.encode()), name, "1")
        sha256 = client.image(name).sha256
        (stored,) = daemon.data_dir.rglob(f"sha256/*/{sha256}")
        stored.chmod(0o600)
        with stored.open("r+b") as file:
            file.write(b"???")
        list(client.verify_image(name, "1"))
