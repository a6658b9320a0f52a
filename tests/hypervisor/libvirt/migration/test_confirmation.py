"""Detecting libvirt's confirmation of a migration in the domain's status file."""

from __future__ import annotations

import asyncio
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.hypervisor.libvirt.domain import observe
from blixard.hypervisor.libvirt.migration import confirmation

UUID = "11111111-2222-3333-4444-555555555555"
JOB = "<job type='none' async='{}' phase='{}' flags='0x2023'>"
CONFIRMED = JOB.format("migration out", "confirm3")


@pytest.fixture
def qemu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[subprocess.Popen[bytes]]:
    """A process that stands for the QEMU of the domain web1."""
    monkeypatch.setattr(observe, "RUNTIME_DIRECTORY", tmp_path)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["sh", "-c", "echo; read line", UUID], **pipes) as process:  # type: ignore[call-overload]
        process.stdout.readline()
        (tmp_path / "web1.pid").write_text(str(process.pid))
        yield process


def write_status(directory: Path, job: str, description: str = "") -> None:
    text = f"<domstatus>{job}<domain type='kvm'><description>{description}"
    (directory / "web1.xml").write_text(text)


@pytest.mark.parametrize(
    ("job", "description"),
    [
        (JOB.format("migration out", "perform3"), ""),
        (JOB.format("migration out", "confirm3_cancelled"), ""),
        (JOB.format("migration in", "confirm3"), ""),
        ("", CONFIRMED),
    ],
)
async def test_qemu_is_killed_only_after_the_confirmation(
    qemu: subprocess.Popen[bytes], tmp_path: Path, job: str, description: str
) -> None:
    write_status(tmp_path, job, description)
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(confirmation.kill_when_confirmed("web1", UUID))
        await asyncio.wait({waiting}, timeout=10 * confirmation.POLL_SECONDS)
        assert not waiting.done()
        assert qemu.poll() is None
        write_status(tmp_path, CONFIRMED)
    assert waiting.result()
    assert qemu.wait() == -signal.SIGKILL


async def test_nothing_is_killed_without_a_status_file_or_for_another_guest(
    qemu: subprocess.Popen[bytes], tmp_path: Path
) -> None:
    assert not await confirmation.kill_when_confirmed("web1", UUID)
    write_status(tmp_path, CONFIRMED)
    assert not await confirmation.kill_when_confirmed("web1", UUID.replace("1", "9"))
    assert qemu.poll() is None
