"""The boot loader of Debian 13's cloud images starts Linux in a VM with the default settings."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from blixard.client import Client
from blixard.model.errors import BlixardError
from blixard.model.hardware import Video
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import ROOT, DaemonProcess

pytestmark = pytest.mark.libvirt

IMAGE = ROOT / ".cache/guest/grub-debian.qcow2"
KERNEL = "Linux version"
SECONDS = 400


@pytest.fixture(scope="module")
def client(node: DaemonProcess) -> Iterator[Client]:
    subprocess.run([ROOT / "scripts/grub-image", IMAGE], check=True, stdin=subprocess.DEVNULL)
    with Client(node.endpoint) as client:
        client.upload_image(IMAGE, name="grub", version="13")
        yield client


def boot_with_defaults(client: Client, name: str) -> bytes:
    """Return the console's output up to the kernel's first message."""
    client.create_vm(VmSpec(name=name, image="grub:13"), power=Power.RUNNING)
    client.wait_vm(name, [WaitCondition.CONSOLE], console_text=KERNEL, timeout_seconds=SECONDS)
    output = b"".join(client.console(name))
    client.delete_vm(name, force=True)
    return output


def test_the_default_vm_boots(client: Client) -> None:
    assert b"GNU GRUB" in boot_with_defaults(client, "e2e-grub")


@pytest.mark.long
def test_without_a_video_card_grub_hangs_and_the_wait_shows_where(client: Client) -> None:
    name = "e2e-grub-no-card"
    client.create_vm(VmSpec(name=name, image="grub:13", video=Video.NONE), power=Power.RUNNING)
    client.wait_vm(name, [WaitCondition.CONSOLE], console_text="Booting", timeout_seconds=SECONDS)
    # The boot of a second guest is the measure of time, whatever the machine's speed.
    assert b"Loading Linux" in boot_with_defaults(client, "e2e-grub-card")
    assert b"Loading Linux" not in b"".join(client.console(name))
    with pytest.raises(BlixardError, match="Booting `Debian GNU/Linux'"):
        client.wait_vm(name, [WaitCondition.AGENT], timeout_seconds=1)
