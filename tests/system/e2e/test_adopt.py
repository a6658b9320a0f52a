"""An existing libvirt domain is adopted, booted, exported, and imported from the archive."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.stale_domains import remove_domain, virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

DOMAIN, ADOPTED, COPY = "e2e-legacy1", "e2e-adopted1", "e2e-imported1"
XML = """
<domain type='qemu'>
  <name>{name}</name>
  <memory unit='MiB'>160</memory>
  <os><type arch='x86_64'>hvm</type></os>
  <devices>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/>
      <source file='{disk}'/>
      <target dev='vda' bus='virtio'/>
    </disk>
  </devices>
</domain>
"""


@pytest.fixture
def disk(guest_image: Path, tmp_path: Path) -> Iterator[Path]:
    """The disk of a domain that was defined outside Blixard."""
    disk = shutil.copy(guest_image, tmp_path / "legacy.qcow2")
    definition = tmp_path / "legacy.xml"
    definition.write_text(XML.format(name=DOMAIN, disk=disk))
    remove_domain(DOMAIN)  # left by a killed run
    assert virsh("define", str(definition))
    yield disk
    remove_domain(DOMAIN)


@pytest.mark.long
def test_unmanaged_domain_is_adopted_exported_and_imported(
    node: DaemonProcess, disk: Path, tmp_path: Path
) -> None:
    content = disk.read_bytes()
    with Client(endpoint=node.endpoint) as client:
        wanted = VmSpec(name=ADOPTED, user_data="#!/bin/sh\necho it is adopted\n")
        adoption = client.adopt_vm(DOMAIN, wanted, update_mask=["user_data"], power=Power.RUNNING)
        *_, last = adoption
        assert last.vm is not None
        assert last.vm.spec.memory_mib == 160
        client.wait_vm(ADOPTED, [WaitCondition.CONSOLE], console_text="it is adopted")

        client.stop_vm(ADOPTED, timeout_seconds=60)
        client.wait_vm(ADOPTED, [WaitCondition.STOPPED])
        client.export_vm(ADOPTED, tmp_path / "adopted.tar")
        client.import_vm(tmp_path / "adopted.tar", name=COPY, power=Power.RUNNING)
        client.wait_vm(COPY, [WaitCondition.AGENT])
        *_, ended = client.exec_vm(COPY, ["hostname"])
        assert (ended.exited, ended.exit_code) == (True, 0)

        for name in (ADOPTED, COPY):
            client.delete_vm(name, force=True)
            client.wait_vm(name, [WaitCondition.ABSENT])
    assert DOMAIN in virsh("list", "--all", "--name").split()
    assert disk.read_bytes() == content
