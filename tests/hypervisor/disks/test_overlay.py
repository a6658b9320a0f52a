from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.fileio.qcow2 import parse_header
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.disks.overlay import ensure_overlay, grow_overlay, read_header
from blixard.hypervisor.disks.qemu_img import QEMU_IMG
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import image_sandbox
from tests.support.images.qemu_img import replace_qemu_img

needs_qemu_img = pytest.mark.skipif(
    shutil.which(QEMU_IMG) is None, reason=f"{QEMU_IMG} is not installed"
)
MIB = 1 << 20


@pytest.fixture
def overlay(tmp_path: Path) -> Overlay:
    base = tmp_path / "base, with: odd=name.img"
    base.write_bytes(b"\x55" * MIB)
    directory = tmp_path / "domain"
    directory.mkdir()
    return Overlay(
        path=str(directory / "root.qcow2"),
        base_path=str(base),
        base_format="raw",
        size_bytes=8 * MIB,
    )


def files(overlay: Overlay) -> list[str]:
    return sorted(path.name for path in Path(overlay.path).parent.iterdir())


def qcow2(path: Path, *arguments: str) -> Path:
    subprocess.run((QEMU_IMG, "create", "-q", "-f", "qcow2", *arguments, path, "4M"), check=True)
    return path


async def expect_error(overlay: Overlay) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await ensure_overlay(overlay)
    return caught.value


def program(tmp_path: Path, body: str) -> str:
    path = tmp_path / "qemu-img"
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)
    return str(path)


@needs_qemu_img
async def test_the_overlay_names_its_base_and_format(overlay: Overlay):
    assert await ensure_overlay(overlay)
    header = read_header(Path(overlay.path))
    assert header is not None and header.size_bytes == 8 * MIB
    assert (header.backing_path, header.backing_format) == (overlay.base_path, "raw")
    assert files(overlay) == ["root.qcow2"]
    assert Path(overlay.path).stat().st_mode & 0o777 == 0o600
    subprocess.run((QEMU_IMG, "check", "-q", overlay.path), check=True)


@needs_qemu_img
async def test_overlay_grows_in_place(overlay: Overlay):
    await ensure_overlay(overlay)
    path = Path(overlay.path)
    before = path.stat()
    longer = msgspec.structs.replace(overlay, size_bytes=64 * MIB)
    assert not await ensure_overlay(longer), "a smaller overlay is kept"
    await grow_overlay(path, 64 * MIB)
    header = read_header(path)
    assert header is not None
    assert (header.size_bytes, header.backing_path) == (64 * MIB, overlay.base_path)
    assert (path.stat().st_ino, path.stat().st_mode) == (before.st_ino, before.st_mode)
    with pytest.raises(BlixardError) as caught:
        await grow_overlay(path, 8 * MIB)
    assert caught.value.code is Code.FAILED_PRECONDITION, "qemu-img itself refuses to shrink"
    assert not await ensure_overlay(longer)


@needs_qemu_img
async def test_overlay_stays_valid_if_a_resize_is_killed(overlay: Overlay):
    """Whenever the resize is killed, the image has the old or the new size and is consistent."""
    await ensure_overlay(overlay)
    path = Path(overlay.path)
    size = 8 * MIB
    for step in range(12):
        wanted = size + (1 << 40)
        process = await asyncio.create_subprocess_exec(
            "qemu-img", "resize", "-q", "-f", "qcow2", str(path), str(wanted)
        )
        await asyncio.sleep(step * 0.002)
        if process.returncode is None:
            process.kill()
        await process.wait()
        check = subprocess.run(["qemu-img", "check", "-q", str(path)], check=False)
        assert check.returncode in {0, 3}, "at most leaked clusters"
        header = read_header(path)
        assert header is not None
        assert header.size_bytes in {size, wanted}
        size = header.size_bytes
    await grow_overlay(path, size + MIB)


@needs_qemu_img
async def test_growing_an_overlay_in_use_is_a_retryable_error(overlay: Overlay):
    await ensure_overlay(overlay)
    locker = await asyncio.create_subprocess_exec(
        *("qemu-io", "-f", "qcow2", overlay.path),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    assert locker.stdin is not None and locker.stdout is not None
    try:
        locker.stdin.write(b"length\n")
        await locker.stdin.drain()
        await locker.stdout.readuntil(b"8 MiB")
        with pytest.raises(BlixardError) as caught:
            await grow_overlay(Path(overlay.path), 64 * MIB)
    finally:
        locker.kill()
        await locker.wait()
    assert caught.value.code is Code.UNAVAILABLE


@needs_qemu_img
async def test_existing_overlay_is_never_replaced(overlay: Overlay):
    await ensure_overlay(overlay)
    before = Path(overlay.path).stat()
    assert not await ensure_overlay(overlay)
    for change in ({"size_bytes": 4 * MIB}, {"base_format": "qcow2"}):
        error = await expect_error(msgspec.structs.replace(overlay, **change))
        assert error.code is Code.FAILED_PRECONDITION
    other = Path(overlay.base_path).with_name("other.img")
    other.write_bytes(b"\0" * MIB)
    error = await expect_error(msgspec.structs.replace(overlay, base_path=str(other)))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "overlay.base_path")
    after = Path(overlay.path).stat()
    assert (after.st_ino, after.st_mtime_ns) == (before.st_ino, before.st_mtime_ns)


@needs_qemu_img
async def test_partial_file_left_by_a_crash_is_replaced(overlay: Overlay):
    Path(overlay.path + ".partial").write_bytes(b"half")
    await ensure_overlay(overlay)
    assert files(overlay) == ["root.qcow2"]


@needs_qemu_img
async def test_qcow2_base_must_not_have_a_backing_file(overlay: Overlay, tmp_path: Path):
    standalone = qcow2(tmp_path / "alone.qcow2")
    with_backing_file = qcow2(tmp_path / "chain.qcow2", "-b", str(standalone), "-F", "qcow2")
    overlay = msgspec.structs.replace(
        overlay, base_format="qcow2", base_path=str(with_backing_file)
    )
    error = await expect_error(overlay)
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "overlay.base_path")
    assert await ensure_overlay(msgspec.structs.replace(overlay, base_path=str(standalone)))
    header = read_header(Path(overlay.path))
    assert header is not None
    assert header.backing_format == "qcow2"


@needs_qemu_img
@pytest.mark.parametrize("base_format", ["raw", "qcow2"])
async def test_an_overlay_smaller_than_its_base_is_refused(
    overlay: Overlay, tmp_path: Path, base_format: str
):
    base = overlay.base_path if base_format == "raw" else str(qcow2(tmp_path / "b.qcow2"))
    small = msgspec.structs.replace(
        overlay, base_path=base, base_format=base_format, size_bytes=512 * 1024
    )
    error = await expect_error(small)
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "overlay.size_bytes")
    assert files(overlay) == []


async def test_a_missing_base_is_refused(overlay: Overlay):
    Path(overlay.base_path).unlink()
    error = await expect_error(overlay)
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "overlay.base_path")


async def test_file_that_is_not_a_disk_is_not_overwritten(overlay: Overlay):
    Path(overlay.path).write_text("precious")
    assert (await expect_error(overlay)).code is Code.FAILED_PRECONDITION
    assert Path(overlay.path).read_text() == "precious"


@pytest.mark.parametrize(
    ("body", "code"),
    [
        ('echo "qemu-img: x: No space left on device" >&2; echo x >"${10}"; exit 1', "resource"),
        ('echo "qemu-img: broken" >&2; echo x >"${10}"; exit 1', "failed"),
        ("exit 3", "failed"),
    ],
)
async def test_a_failing_qemu_img_leaves_nothing(
    overlay: Overlay, tmp_path: Path, body: str, code: str
):
    with replace_qemu_img(program(tmp_path, body)):
        error = await expect_error(overlay)
    assert error.code.value.startswith(code)
    assert files(overlay) == []


async def test_a_hanging_qemu_img_is_killed(overlay: Overlay, tmp_path: Path):
    pid_file = tmp_path / "pid"
    hanging = program(tmp_path, f'echo $$ > "{pid_file}"\nexec sleep 600')
    for seconds in (1, 10, 60):  # a busy machine may need longer to start the script
        with replace_qemu_img(hanging, seconds):
            error = await expect_error(overlay)
        assert error.code is Code.UNAVAILABLE
        if pid_file.exists() and pid_file.read_text().strip():
            break
    assert not Path(f"/proc/{pid_file.read_text().strip()}").exists()
    assert files(overlay) == []


async def test_cancelling_kills_qemu_img_and_cleans_up(overlay: Overlay, tmp_path: Path):
    pid_file = tmp_path / "pid"
    hanging = program(tmp_path, f'echo $$ > "{pid_file}"\nexec sleep 600')
    with replace_qemu_img(hanging):
        async with asyncio.TaskGroup() as group:
            create_task = group.create_task(ensure_overlay(overlay))
            async with asyncio.timeout(60):
                while not (pid_file.exists() and pid_file.read_text().strip()):
                    await asyncio.sleep(0.01)
            create_task.cancel()
    assert not Path(f"/proc/{pid_file.read_text().strip()}").exists()
    assert files(overlay) == []


async def test_qemu_img_must_be_installed(overlay: Overlay):
    with replace_qemu_img("/nonexistent/qemu-img"):
        error = await expect_error(overlay)
    assert error.code is Code.FAILED_PRECONDITION
    assert "not installed" in error.message


@given(st.binary(max_size=300) | st.binary(max_size=300).map(lambda tail: b"QFI\xfb" + tail))
def test_any_bytes_give_a_header_or_a_value_error(data: bytes):
    try:
        header = parse_header(data)
    except ValueError:
        return
    assert header.size_bytes >= 0


@needs_qemu_img
@pytest.mark.parametrize("compat", ["0.10", "1.1"])
def test_qcow2_version_2_and_3_headers_are_parsed(tmp_path: Path, compat: str):
    base = qcow2(tmp_path / "base.qcow2")
    top = qcow2(tmp_path / "top.qcow2", "-o", f"compat={compat}", "-b", str(base), "-F", "qcow2")
    header = parse_header(top.read_bytes()[:65536])
    assert header.size_bytes == 4 * MIB
    assert (header.backing_path, header.backing_format) == (str(base), "qcow2")
    # In version 2, the header extensions occupy the place of the feature bits.
    assert (header.incompatible_features, header.compression_type) == (0, 0)


@needs_qemu_img
def test_truncated_header_is_refused(tmp_path: Path):
    data = qcow2(tmp_path / "x.qcow2").read_bytes()[:65536]
    for length in (0, 4, 71, 90, 103):
        with pytest.raises(ValueError, match=r"truncated|not a qcow2|no end marker"):
            parse_header(data[:length])


@needs_qemu_img
@pytest.mark.skipif(os.geteuid() != 0, reason="changing a file's owner requires root")
async def test_disk_owner_is_restored_after_a_sandboxed_resize(overlay: Overlay):
    identity = image_sandbox().identity
    assert identity is not None and identity.uid != 0
    await ensure_overlay(overlay)
    path = Path(overlay.path)
    assert (path.stat().st_uid, path.stat().st_gid) == (0, 0)
    os.chown(path, 64055, 107)  # the hypervisor's user and group
    await grow_overlay(path, 16 * MIB)
    assert (path.stat().st_uid, path.stat().st_gid) == (64055, 107)
    os.chown(path, identity.uid, identity.gid)  # as after a crash before the owner was restored
    with pytest.raises(BlixardError):
        await grow_overlay(path, 8 * MIB)
    assert (path.stat().st_uid, path.stat().st_gid) == (0, 0)
    assert path.stat().st_mode & 0o777 == 0o600


@needs_qemu_img
@pytest.mark.skipif(shutil.which("strace") is None, reason="strace is not installed")
async def test_the_base_is_not_opened(overlay: Overlay, tmp_path: Path):
    """The base image is untrusted, and the required facts were read from it earlier."""
    trace = tmp_path / "trace"
    strace = f"export PATH=/usr/bin:/bin; exec strace -f -e trace=open,openat -o {trace}"
    traced = program(tmp_path, f'{strace} qemu-img "$@"')
    with replace_qemu_img(traced):
        assert await ensure_overlay(overlay)
    opened = trace.read_text()
    assert "/dev/fd/" in opened
    assert "base, with" not in opened
