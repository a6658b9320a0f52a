"""The accelerator comes from the settings, from a cached result, or from a probe guest."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Literal

import pytest
from structlog.testing import capture_logs

from blixard.config import settings as s
from blixard.daemon.host import facts as host
from blixard.daemon.host.accelerator import find_accelerator
from blixard.hypervisor.contract.backend import Accelerator


def settings(data: Path, accelerator: Literal["auto", "kvm", "tcg"]) -> s.Settings:
    return s.Settings(
        node=s.Node(name="n1", data_dir=str(data)),
        vm=s.Vm(backend="libvirt", accelerator=accelerator),
    )


async def test_configured_accelerator_is_used_without_a_probe(tmp_path: Path) -> None:
    assert await find_accelerator(settings(tmp_path, "kvm")) is Accelerator.KVM
    assert await find_accelerator(settings(tmp_path, "tcg")) is Accelerator.TCG
    assert not list(tmp_path.iterdir())


@pytest.mark.skipif(not os.access("/dev/kvm", os.R_OK | os.W_OK), reason="needs /dev/kvm")
async def test_probe_result_is_cached_until_the_host_reboots(tmp_path: Path) -> None:
    found = await find_accelerator(settings(tmp_path, "auto"))
    cache = tmp_path / "accelerator"
    assert cache.read_text().split()[-1] == found.value
    # Cache the opposite of the probe's result, to show that no probe runs.
    other = Accelerator.TCG if found is Accelerator.KVM else Accelerator.KVM
    program = shutil.which("qemu-system-x86_64")
    cache.write_text(f"{host.boot_id()} {program} {other.value}\n")
    assert await find_accelerator(settings(tmp_path, "auto")) is other
    cache.write_text(f"an-earlier-boot {program} {other.value}\n")
    assert await find_accelerator(settings(tmp_path, "auto")) is found


@pytest.mark.skipif(not os.access("/dev/kvm", os.R_OK | os.W_OK), reason="needs /dev/kvm")
async def test_probe_succeeds_when_its_result_cannot_be_cached(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    await find_accelerator(settings(tmp_path / "file" / "data", "auto"))


@pytest.mark.parametrize(
    ("device", "flag", "level", "text"),
    [
        (".", "svm", "warning", "cannot open /dev/kvm"),
        ("missing", "svm", "warning", "module is not loaded"),
        ("missing", "sse2", "info", "does not support virtualization"),
    ],
)
async def test_log_explains_why_guests_are_emulated(
    tmp_path: Path, device: str, flag: str, level: str, text: str
) -> None:
    with pytest.MonkeyPatch.context() as patch, capture_logs() as events:
        patch.setattr("blixard.daemon.host.accelerator.KVM_DEVICE", tmp_path / device)
        patch.setattr(
            "blixard.hypervisor.libvirt.host.accelerator.cpu_flags", lambda: frozenset({flag})
        )
        assert await find_accelerator(settings(tmp_path, "auto")) is Accelerator.TCG
    (event,) = events
    assert event["log_level"] == level
    assert text in event["event"]
