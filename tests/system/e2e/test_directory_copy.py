"""The CLI copies directories into and out of a real guest."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess
from tests.system.e2e.test_guest_agent import blixard

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1200)]

NAME = "e2e-directories"


def test_directory_is_copied_into_and_out_of_a_guest(
    node: DaemonProcess, guest_image: Path, tmp_path: Path
) -> None:
    with Client(endpoint=node.endpoint) as client:
        client.upload_image(guest_image, "tiny-directories", "1")
        spec = VmSpec(name=NAME, image="tiny-directories", memory_mib=192)
        client.create_vm(spec, power=Power.RUNNING)
        client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=600)
    site = tmp_path / "site"
    (site / "café").mkdir(parents=True)
    (site / "café" / "a b").write_bytes(os.urandom(100_000))
    (site / "menu").symlink_to("café/a b")
    copied_in = blixard(node, "vm", "cp", "-r", str(site), f"{NAME}:/root/")
    assert copied_in.returncode == 0, copied_in.stderr
    blixard(
        node, "vm", "exec", NAME, "--", "sh", "-c", "cd /root/site; ln -s /etc out; mkfifo pipe"
    )
    copied_out = blixard(node, "vm", "cp", "-r", f"{NAME}:/root/site", str(tmp_path / "back"))
    assert (copied_out.returncode, copied_out.stderr.count(b"skipped")) == (0, 2), copied_out.stderr
    assert sorted(path.name for path in (tmp_path / "back").iterdir()) == ["café", "menu"]
    assert (tmp_path / "back" / "menu").read_bytes() == (site / "menu").read_bytes()
