"""The command as a process: signals, pipes, sockets it may not open, what it imports."""

from __future__ import annotations

import asyncio
import os
import signal
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.conftest import REPOSITORY, Spawn
from tests.support.api_node import BOOT_LOG, STALL, ApiNode


@pytest.fixture(autouse=True)
async def vms(cluster: ApiNode) -> None:
    await cluster.add_vm("web1")


async def test_the_console_is_passed_on_byte_for_byte(spawn: Spawn, cluster: ApiNode) -> None:
    log = bytes(range(256)) * 1000
    cluster.console_log("web1").write_bytes(log)
    process = await spawn("vm", "console", "web1")
    out, err = await process.communicate()
    assert (process.returncode, err) == (0, b"")
    assert out == log


async def test_ctrl_c_while_waiting_is_quiet_and_cancels_the_call(
    spawn: Spawn, cluster: ApiNode
) -> None:
    cluster.answer("WaitVm", STALL)
    process = await spawn("vm", "wait", "web1")
    await asyncio.wait_for(cluster.held.wait(), 60)
    process.send_signal(signal.SIGINT)
    out, err = await process.communicate()
    assert (process.returncode, out, err) == (130, b"", b"")
    await asyncio.wait_for(cluster.cancelled.wait(), 60)


async def test_ctrl_c_ends_a_console_that_follows(spawn: Spawn, cluster: ApiNode) -> None:
    process = await spawn("vm", "console", "web1", "--follow")
    assert process.stdout is not None
    assert await process.stdout.readexactly(len(BOOT_LOG)) == BOOT_LOG
    process.send_signal(signal.SIGINT)
    _, err = await process.communicate()
    assert (process.returncode, err) == (130, b"")
    await asyncio.wait_for(cluster.cancelled.wait(), 60)


async def test_ctrl_c_ends_a_console_whose_reader_does_not_read(
    spawn: Spawn, cluster: ApiNode
) -> None:
    cluster.console_log("web1").write_bytes(b"x" * (4 << 20))
    read_end, write_end = os.pipe()
    process = await spawn("vm", "console", "web1", stdout=write_end)
    os.close(write_end)
    await asyncio.to_thread(os.read, read_end, 1)
    process.send_signal(signal.SIGINT)
    _, err = await process.communicate()
    assert (process.returncode, err) == (130, b"")
    os.close(read_end)


async def test_the_console_goes_to_a_file(spawn: Spawn, cluster: ApiNode, tmp_path: Path) -> None:
    log = bytes(range(256)) * 1000
    cluster.console_log("web1").write_bytes(log)
    with (tmp_path / "log").open("wb") as file:
        process = await spawn("vm", "console", "web1", stdout=file)
    await process.communicate()
    assert (tmp_path / "log").read_bytes() == log


async def test_user_data_that_cannot_be_read(spawn: Spawn, cluster: ApiNode) -> None:
    options = ("--image", "tiny:1", "--user-data", "/none/such")
    process = await spawn("vm", "create", "web2", *options)
    _, err = await process.communicate()
    assert process.returncode == 2
    assert b"'--user-data': /none/such: No such file or directory" in err
    assert cluster.calls == []


@pytest.mark.parametrize("arguments", [("vm", "list"), ("vm", "console", "web1"), ("--help",)])
async def test_a_reader_that_left_is_no_error_to_shout_about(
    spawn: Spawn, arguments: tuple[str, ...]
) -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)
    process = await spawn(*arguments, stdout=write_end)
    os.close(write_end)
    _, err = await process.communicate()
    assert err == b""
    assert process.returncode == (1 if arguments == ("--help",) else 141)


async def test_a_full_disk_is_named(spawn: Spawn) -> None:
    with Path("/dev/full").open("wb") as full:
        process = await spawn("vm", "list", stdout=full)
    _, err = await process.communicate()
    assert process.returncode == 1
    assert err == b"blixard: error: cannot write the result: No space left on device\n"


def open_to_everybody(program: Path) -> bool:
    """Whether any user may run a program: it and all directories above it let others pass."""
    real = program.resolve()
    chain = {*program.absolute().parents, real, *real.parents}
    return all(path.stat().st_mode & stat.S_IXOTH for path in chain)


async def test_a_socket_that_may_not_be_opened(spawn: Spawn, tmp_path: Path) -> None:
    if not open_to_everybody(Path(sys.executable)):
        pytest.skip(f"{sys.executable} lies where other users may not run it")
    (tmp_path / "api.sock").chmod(0)
    somebody = {"user": 65534, "group": 65534, "extra_groups": []} if os.geteuid() == 0 else {}
    process = await spawn("status", **somebody)
    _, err = await process.communicate()
    assert process.returncode == 4
    assert b"hint: join the group, then log in again: sudo usermod -aG blixard $USER\n" in err


async def test_user_data_from_standard_input(spawn: Spawn, cluster: ApiNode) -> None:
    await cluster.add_image("tiny")
    options = ("--image", "tiny:1", "--user-data", "-")
    process = await spawn("vm", "create", "web2", *options)
    await process.communicate(b"#cloud-config\n")
    assert process.returncode == 0
    assert cluster.request("CreateVm").spec.user_data == "#cloud-config\n"


def test_help_imports_no_wire_and_no_decoration() -> None:
    code = (
        "import sys; from blixard.cli.main import main; main(['vm', 'create', '--help']);"
        "heavy = {'rich', 'aiohttp', 'grpc', 'google.protobuf', 'structlog', 'yaml'};"
        "sys.exit(', '.join(sorted(heavy & set(sys.modules))) or 0)"
    )
    ran = subprocess.run(
        [sys.executable, "-c", code], cwd=REPOSITORY, capture_output=True, text=True, check=False
    )
    assert (ran.returncode, ran.stderr) == (0, "")
