"""Writing a root disk out whole, on every backend."""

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


async def on(_done: int, _total: int) -> bool:
    return True


async def off(_done: int, _total: int) -> bool:
    return False


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def test_what_is_written_is_an_image_that_can_be_imported(host: Host, tmp_path: Path) -> None:
    domain = host.domain()
    await host.backend.define(domain)
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        found = await host.backend.export_disk(domain.uuid, file.fileno(), on)
        assert found is not None
        size = os.fstat(file.fileno()).st_size
        header = os.pread(file.fileno(), HEADER_BYTES, 0)
        assert probe(header, size, declared=found.value).format is found
    seen = await host.backend.observe(domain.uuid)
    assert seen is not None, "and the domain is as it was"


async def test_a_guest_that_is_on_or_not_there_is_refused(host: Host, tmp_path: Path) -> None:
    domain = host.domain()
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        error = await refusal(host.backend.export_disk(domain.uuid, file.fileno(), on))
        assert error.code is Code.FAILED_PRECONDITION
        await host.backend.define(domain)
        await host.backend.start(domain.uuid)
        error = await refusal(host.backend.export_disk(domain.uuid, file.fileno(), on))
        assert error.code is Code.FAILED_PRECONDITION
        assert "is running" in error.message
        assert os.fstat(file.fileno()).st_size == 0


async def test_the_fake_can_be_told_to_stop(fake_host: FakeHost, tmp_path: Path) -> None:
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        assert await fake_host.backend.export_disk(domain.uuid, file.fileno(), off) is None
        assert os.fstat(file.fileno()).st_size == 0


async def test_the_fake_writes_all_or_says_that_the_disk_is_full(
    fake_host: FakeHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    content = Path(domain.overlay.path).read_bytes()
    real, room = os.pwrite, [len(content)]

    def short(fd: int, data: bytes, at: int) -> int:
        count = min(7, room[0] - at)
        if not count:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return real(fd, data[:count], at)

    monkeypatch.setattr(os, "pwrite", short)
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        await fake_host.backend.export_disk(domain.uuid, file.fileno(), on)
        assert file.read() == content
        room[0] = 20
        error = await refusal(fake_host.backend.export_disk(domain.uuid, file.fileno(), on))
    assert error.code is Code.RESOURCE_EXHAUSTED


def qemu_img(*arguments: str) -> str:
    return subprocess.run(
        ("qemu-img", *arguments), check=True, capture_output=True, text=True
    ).stdout


@pytest.mark.libvirt
async def test_the_disk_is_the_same_without_its_base(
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
    whole = tmp_path / "whole.qcow2"
    with whole.open("w+b") as file:
        found = await libvirt_host.backend.export_disk(domain.uuid, file.fileno(), on)
    assert found is ImageFormat.QCOW2
    facts: dict[str, Any] = json.loads(qemu_img("info", "--output=json", str(whole)))
    assert facts["virtual-size"] == domain.overlay.size_bytes
    assert "backing-filename" not in facts
    qemu_img("check", "-q", str(whole))
    qemu_img("compare", "-f", "qcow2", "-F", "qcow2", disk, str(whole))


@pytest.mark.libvirt
@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs programs as others")
async def test_it_is_written_by_a_user_that_owns_nothing(
    libvirt_host: LibvirtHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And the disk and the target belong in the end to whom they belonged before."""
    identity = image_sandbox().identity
    assert identity is not None and identity.uid != 0
    domain = libvirt_host.domain()
    await libvirt_host.backend.define(domain)
    disk = Path(domain.overlay.path)
    os.chown(disk, 64055, 64055)
    seen: list[tuple[int, int]] = []

    class Watched(Sandbox):
        async def run(self, *words: Any, **options: Any) -> RunResult:
            seen.append((os.fstat(file.fileno()).st_uid, disk.stat().st_uid))
            return await super().run(*words, **options)

    monkeypatch.setattr("blixard.hypervisor.disks.flatten.image_sandbox", lambda: Watched(identity))
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        assert await libvirt_host.backend.export_disk(domain.uuid, file.fileno(), on)
        assert os.fstat(file.fileno()).st_uid == 0
    assert seen == [(identity.uid, identity.uid)]
    assert (disk.stat().st_uid, disk.stat().st_gid) == (64055, 64055)


@pytest.mark.libvirt
async def test_a_stopped_export_ends_qemu_img(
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
    ("says", "code"),
    [
        ("error while writing: No space left on device", Code.RESOURCE_EXHAUSTED),
        ("something else", Code.FAILED_PRECONDITION),
    ],
)
async def test_what_qemu_img_says_is_said(
    libvirt_host: LibvirtHost,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    says: str,
    code: Code,
) -> None:
    broken = tmp_path / "qemu-img"
    broken.write_text(f"#!/bin/sh\necho {says} >&2\nexit 1\n")
    broken.chmod(0o755)
    domain = libvirt_host.domain()
    await libvirt_host.backend.define(domain)
    monkeypatch.setattr("blixard.hypervisor.disks.flatten.QEMU_IMG", str(broken))
    monkeypatch.setattr("blixard.hypervisor.disks.flatten.image_sandbox", lambda: Sandbox(None))
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        error = await refusal(libvirt_host.backend.export_disk(domain.uuid, file.fileno(), on))
    assert error.code is code
    assert says in error.message
