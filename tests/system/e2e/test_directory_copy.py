"""Directories into a real guest and out of it, by the command."""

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


def test_a_directory_goes_there_and_back(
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
    there = blixard(node, "vm", "cp", "-r", str(site), f"{NAME}:/root/")
    assert there.returncode == 0, there.stderr
    blixard(
        node, "vm", "exec", NAME, "--", "sh", "-c", "cd /root/site; ln -s /etc out; mkfifo pipe"
    )
    here = blixard(node, "vm", "cp", "-r", f"{NAME}:/root/site", str(tmp_path / "back"))
    assert (here.returncode, here.stderr.count(b"left out")) == (0, 2), here.stderr
    assert sorted(path.name for path in (tmp_path / "back").iterdir()) == ["café", "menu"]
    assert (tmp_path / "back" / "menu").read_bytes() == (site / "menu").read_bytes()
