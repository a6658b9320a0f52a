"""The CLI as a process: signals, pipes, socket permissions and imports."""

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


async def test_unreadable_user_data_file_is_a_usage_error(spawn: Spawn, cluster: ApiNode) -> None:
    options = ("--image", "tiny:1", "--user-data", "/none/such")
    process = await spawn("vm", "create", "web2", *options)
    _, err = await process.communicate()
    assert process.returncode == 2
    assert b"'--user-data': /none/such: No such file or directory" in err
    assert cluster.calls == []


@pytest.mark.parametrize("arguments", [("vm", "list"), ("vm", "console", "web1"), ("--help",)])
async def test_closed_pipe_causes_no_error_message(
    spawn: Spawn, arguments: tuple[str, ...]
) -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)
    process = await spawn(*arguments, stdout=write_end)
    os.close(write_end)
    _, err = await process.communicate()
    assert err == b""
    assert process.returncode == (1 if arguments == ("--help",) else 141)


async def test_full_disk_is_reported(spawn: Spawn) -> None:
    with Path("/dev/full").open("wb") as full:
        process = await spawn("vm", "list", stdout=full)
    _, err = await process.communicate()
    assert process.returncode == 1
    assert err == b"blixard: error: cannot write the result: No space left on device\n"


def is_world_executable(program: Path) -> bool:
    """Return whether every user can execute a program and traverse its parent directories."""
    real = program.resolve()
    chain = {*program.absolute().parents, real, *real.parents}
    return all(path.stat().st_mode & stat.S_IXOTH for path in chain)


async def test_socket_permission_error_hints_at_the_group(spawn: Spawn, tmp_path: Path) -> None:
    if not is_world_executable(Path(sys.executable)):
        pytest.skip(f"{sys.executable} is not executable by other users")
    (tmp_path / "api.sock").chmod(0)
    other_user = {"user": 65534, "group": 65534, "extra_groups": []} if os.geteuid() == 0 else {}
    process = await spawn("status", **other_user)
    _, err = await process.communicate()
    assert process.returncode == 4
    assert b"hint: join the group, then log in again: sudo usermod -aG blixard $USER\n" in err


async def test_user_data_is_read_from_standard_input(spawn: Spawn, cluster: ApiNode) -> None:
    await cluster.add_image("tiny")
    options = ("--image", "tiny:1", "--user-data", "-")
    process = await spawn("vm", "create", "web2", *options)
    await process.communicate(b"#cloud-config\n")
    assert process.returncode == 0
    assert cluster.request("CreateVm").spec.user_data == "#cloud-config\n"


def test_help_imports_no_transport_or_rendering_libraries() -> None:
    code = (
        "import sys; from blixard.cli.main import main; main(['vm', 'create', '--help']);"
        "heavy = {'rich', 'aiohttp', 'grpc', 'google.protobuf', 'structlog', 'yaml'};"
        "sys.exit(', '.join(sorted(heavy & set(sys.modules))) or 0)"
    )
    result = subprocess.run(
        [sys.executable, "-c", code], cwd=REPOSITORY, capture_output=True, text=True, check=False
    )
    assert (result.returncode, result.stderr) == (0, "")
