"""QEMU's program, account and device models are discovered on the host."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from blixard.hypervisor.libvirt.host import qemu

CAPABILITIES = """<capabilities>
  <host>
    <secmodel><model>selinux</model><baselabel>system_u:system_r:svirt_t:s0</baselabel></secmodel>
    <secmodel><model>dac</model><baselabel type='kvm'>+107:+36</baselabel></secmodel>
  </host>
  <guest><arch name='i686'><emulator>/usr/bin/qemu-system-i386</emulator></arch></guest>
  <guest><arch name='x86_64'><emulator>/usr/libexec/qemu-kvm</emulator></arch></guest>
</capabilities>"""


def test_emulator_and_account_come_from_the_capabilities() -> None:
    assert qemu.read_capabilities(CAPABILITIES) == qemu.Qemu("/usr/libexec/qemu-kvm", (107, 36))


async def test_emulator_is_found_while_libvirt_is_down(tmp_path: Path) -> None:
    found = await qemu.find_emulator(f"qemu+unix:///system?socket={tmp_path}/s")
    assert found == shutil.which("qemu-system-x86_64")


@pytest.mark.parametrize("script", ["exit 1", "echo an unknown format"])
def test_no_model_is_missing_if_the_emulator_does_not_list_devices(
    tmp_path: Path, script: str
) -> None:
    assert qemu.missing_nic_models(emulator(tmp_path, script)) == ()


@pytest.mark.libvirt
def test_models_are_read_from_the_emulator_of_libvirt(tmp_path: Path) -> None:
    found = qemu.query_qemu("qemu:///system")
    assert found.account is not None
    reduced = emulator(tmp_path, f'{found.emulator} "$@" | grep -v vmxnet3')
    assert qemu.missing_nic_models(reduced) == ("vmxnet3",)


def emulator(directory: Path, script: str) -> str:
    (path := directory / "qemu").write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return str(path)
