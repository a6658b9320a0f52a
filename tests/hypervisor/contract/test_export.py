"""Backend contract: exporting a root disk as a standalone image."""

from __future__ import annotations

import errno
import json
import os
import subprocess
import tempfile
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import pytest

from blixard.images.formats.detect import HEADER_BYTES, probe
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.security.sandbox import RunResult, Sandbox, image_sandbox
from tests.hypervisor.hosts import FakeHost, Host, LibvirtHost


async def keep_going(_done: int, _total: int) -> bool:
    return True


async def cancel(_done: int, _total: int) -> bool:
    return False


async def expect_error(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def test_exported_disk_is_an_importable_image(host: Host, tmp_path: Path) -> None:
    domain = host.domain()
    await host.backend.define(domain)
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        image_format = await host.backend.export_disk(domain.uuid, file.fileno(), keep_going)
        assert image_format is not None
        size = os.fstat(file.fileno()).st_size
        header = os.pread(file.fileno(), HEADER_BYTES, 0)
        assert probe(header, size, declared=image_format.value).format is image_format
    observed = await host.backend.observe(domain.uuid)
    assert observed is not None, "the domain still exists"


async def test_running_or_missing_domain_is_refused(host: Host, tmp_path: Path) -> None:
    domain = host.domain()
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        error = await expect_error(host.backend.export_disk(domain.uuid, file.fileno(), keep_going))
        assert error.code is Code.FAILED_PRECONDITION
        await host.backend.define(domain)
        await host.backend.start(domain.uuid)
        error = await expect_error(host.backend.export_disk(domain.uuid, file.fileno(), keep_going))
        assert error.code is Code.FAILED_PRECONDITION
        assert "is running" in error.message
        assert os.fstat(file.fileno()).st_size == 0


async def test_fake_export_can_be_cancelled(fake_host: FakeHost, tmp_path: Path) -> None:
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        assert await fake_host.backend.export_disk(domain.uuid, file.fileno(), cancel) is None
        assert os.fstat(file.fileno()).st_size == 0


async def test_fake_export_handles_short_writes_and_reports_a_full_disk(
    fake_host: FakeHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    content = Path(domain.overlay.path).read_bytes()
    real, free_bytes = os.pwrite, [len(content)]

    def short_write(fd: int, data: bytes, at: int) -> int:
        count = min(7, free_bytes[0] - at)
        if not count:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return real(fd, data[:count], at)

    monkeypatch.setattr(os, "pwrite", short_write)
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        await fake_host.backend.export_disk(domain.uuid, file.fileno(), keep_going)
        assert file.read() == content
        free_bytes[0] = 20
        error = await expect_error(
            fake_host.backend.export_disk(domain.uuid, file.fileno(), keep_going)
        )
    assert error.code is Code.RESOURCE_EXHAUSTED


def qemu_img(*arguments: str) -> str:
    return subprocess.run(
        ("qemu-img", *arguments), check=True, capture_output=True, text=True
    ).stdout


@pytest.mark.libvirt
async def test_exported_disk_has_the_same_content_and_no_backing_file(
    libvirt_host: LibvirtHost, tmp_path: Path
) -> None:
    domain = libvirt_host.domain()
    await libvirt_host.backend.define(domain)
    disk = domain.overlay.path
    subprocess.run(
        ("qemu-io", "-f", "qcow2", "-c", "write -P 0x5a 3M 1M", disk),
        check=True,
        capture_output=True,
    )
    exported = tmp_path / "whole.qcow2"
    with exported.open("w+b") as file:
        image_format = await libvirt_host.backend.export_disk(
            domain.uuid, file.fileno(), keep_going
        )
    assert image_format is ImageFormat.QCOW2
    facts: dict[str, Any] = json.loads(qemu_img("info", "--output=json", str(exported)))
    assert facts["virtual-size"] == domain.overlay.size_bytes
    assert "backing-filename" not in facts
    qemu_img("check", "-q", str(exported))
    qemu_img("compare", "-f", "qcow2", "-F", "qcow2", disk, str(exported))


@pytest.mark.libvirt
@pytest.mark.skipif(os.geteuid() != 0, reason="running a program as another user requires root")
async def test_export_runs_as_an_unprivileged_user(
    libvirt_host: LibvirtHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The disk and the target file get their original owners back afterwards."""
    identity = image_sandbox().identity
    assert identity is not None and identity.uid != 0
    domain = libvirt_host.domain()
    await libvirt_host.backend.define(domain)
    disk = Path(domain.overlay.path)
    os.chown(disk, 64055, 64055)
    observed: list[tuple[int, int]] = []

    class Watched(Sandbox):
        async def run(self, *words: Any, **options: Any) -> RunResult:
            observed.append((os.fstat(file.fileno()).st_uid, disk.stat().st_uid))
            return await super().run(*words, **options)

    monkeypatch.setattr("blixard.hypervisor.disks.flatten.image_sandbox", lambda: Watched(identity))
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        assert await libvirt_host.backend.export_disk(domain.uuid, file.fileno(), keep_going)
        assert os.fstat(file.fileno()).st_uid == 0
    assert observed == [(identity.uid, identity.uid)]
    assert (disk.stat().st_uid, disk.stat().st_gid) == (64055, 64055)


@pytest.mark.libvirt
async def test_cancelled_export_kills_qemu_img(
    libvirt_host: LibvirtHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow = tmp_path / "qemu-img"
    slow.write_text(f"#!/bin/sh\necho $$ > {tmp_path}/pid\nexec sleep 600\n")
    slow.chmod(0o755)
    monkeypatch.setattr("blixard.hypervisor.disks.flatten.QEMU_IMG", str(slow))
    monkeypatch.setattr("blixard.hypervisor.disks.flatten.image_sandbox", lambda: Sandbox(None))
    domain = libvirt_host.domain()
    await libvirt_host.backend.define(domain)
    pid_file = tmp_path / "pid"

    async def until_it_runs(_done: int, _total: int) -> bool:
        return not (pid_file.exists() and pid_file.read_text().strip())

    with tempfile.TemporaryFile(dir=tmp_path) as file:
        assert (
            await libvirt_host.backend.export_disk(domain.uuid, file.fileno(), until_it_runs)
            is None
        )
    assert not Path(f"/proc/{pid_file.read_text().strip()}").exists()


@pytest.mark.libvirt
@pytest.mark.parametrize(
    ("stderr", "code"),
    [
        ("error while writing: No space left on device", Code.RESOURCE_EXHAUSTED),
        ("something else", Code.FAILED_PRECONDITION),
    ],
)
async def test_qemu_img_errors_are_reported(
    libvirt_host: LibvirtHost,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    stderr: str,
    code: Code,
) -> None:
    broken = tmp_path / "qemu-img"
    broken.write_text(f"#!/bin/sh\necho {stderr} >&2\nexit 1\n")
    broken.chmod(0o755)
    domain = libvirt_host.domain()
    await libvirt_host.backend.define(domain)
    monkeypatch.setattr("blixard.hypervisor.disks.flatten.QEMU_IMG", str(broken))
    monkeypatch.setattr("blixard.hypervisor.disks.flatten.image_sandbox", lambda: Sandbox(None))
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        error = await expect_error(
            libvirt_host.backend.export_disk(domain.uuid, file.fileno(), keep_going)
        )
    assert error.code is code
    assert stderr in error.message
