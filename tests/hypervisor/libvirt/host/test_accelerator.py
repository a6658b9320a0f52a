from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import uvloop

from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.libvirt.host.accelerator import QEMU, can_run_guest, probe
from blixard.model.errors import BlixardError, Code


@pytest.fixture(autouse=True)
def flags(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The host's CPU flags. The default describes a virtual host."""
    flags = {"hypervisor"}
    monkeypatch.setattr("blixard.hypervisor.libvirt.host.accelerator.cpu_flags", lambda: flags)
    return flags


def program(tmp_path: Path, body: str) -> str:
    path = tmp_path / "qemu"
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)
    return str(path)


@pytest.mark.skipif(shutil.which(QEMU) is None, reason=f"{QEMU} is not installed")
async def test_real_guest_runs_its_boot_sector():
    assert await can_run_guest(Accelerator.TCG, timeout_seconds=120)


@pytest.mark.skipif(shutil.which(QEMU) is None, reason=f"{QEMU} is not installed")
async def test_a_guest_that_never_leaves_the_bios_did_not_run(monkeypatch: pytest.MonkeyPatch):
    module = "blixard.hypervisor.libvirt.host.accelerator.BOOT_DISK"
    monkeypatch.setattr(module, bytes(1 << 20))  # nothing to boot
    assert not await can_run_guest(Accelerator.TCG, timeout_seconds=2)


async def test_kvm_is_chosen_only_if_the_probe_guest_exits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("blixard.hypervisor.libvirt.host.accelerator.SLACK_SECONDS", 60.0)
    assert await probe(program=program(tmp_path, "exit 85")) is Accelerator.KVM


@pytest.mark.parametrize("status", [0, 1, 84])
async def test_any_other_exit_status_selects_tcg(tmp_path: Path, status: int):
    assert await probe(program=program(tmp_path, f"exit {status}")) is Accelerator.TCG


async def test_hung_probe_selects_tcg_and_is_killed(tmp_path: Path):
    pid_file = tmp_path / "pid"
    hanging = program(tmp_path, f'echo $$ > "{pid_file}"\nexec sleep 600')
    for seconds in (1, 10, 60):  # a busy machine may need longer to start the script
        assert await probe(program=hanging, timeout_seconds=seconds) is Accelerator.TCG
        if pid_file.exists() and pid_file.read_text().strip():
            break
    assert not Path(f"/proc/{pid_file.read_text().strip()}").exists()


async def test_qemu_must_be_installed():
    with pytest.raises(BlixardError) as caught:
        await probe(program="/nonexistent/qemu")
    assert caught.value.code is Code.FAILED_PRECONDITION


async def test_only_a_virtual_host_compares_kvm_with_emulation(
    tmp_path: Path, flags: set[str], monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("blixard.hypervisor.libvirt.host.accelerator.SLOWER_THAN_TCG", 0)
    monkeypatch.setattr("blixard.hypervisor.libvirt.host.accelerator.SLACK_SECONDS", 0.0)
    slow_kvm = program(tmp_path, 'case "$*" in *accel=kvm*) sleep 2 ;; esac; exit 85')
    assert await probe(program=slow_kvm) is Accelerator.TCG
    flags.clear()
    assert await probe(program=slow_kvm) is Accelerator.KVM
    assert await probe(program=program(tmp_path, "exit 1")) is Accelerator.TCG


def test_the_probe_works_on_uvloop(tmp_path: Path):
    assert uvloop.run(can_run_guest(Accelerator.KVM, program=program(tmp_path, "exit 85")))
