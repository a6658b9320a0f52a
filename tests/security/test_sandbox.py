"""The identity and limits of a sandboxed program, as the program itself observes them."""

from __future__ import annotations

import asyncio
import os
import pwd
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import pytest
import uvloop

from blixard import syscalls
from blixard.security import sandbox as module
from blixard.security.sandbox import Identity, Limits, Sandbox, fd_path, image_sandbox

root_only = pytest.mark.skipif(os.geteuid() != 0, reason="only root can run programs as others")

ROOT = Path(__file__).parents[2]
UNNAMED = Identity(65401, 65402)


def default_sandbox() -> Sandbox:
    return Sandbox(UNNAMED if os.geteuid() == 0 else None)


async def output_of(sandbox: Sandbox, script: str, **options) -> str:
    result = await sandbox.run("sh", ("-c", script), **options)
    assert result.status == 0, result.stderr
    return result.stdout.decode()


@root_only
async def test_program_runs_as_another_user_without_privileges() -> None:
    status = await output_of(Sandbox(UNNAMED), "cat /proc/self/status")
    fields = dict(line.split(":\t", 1) for line in status.splitlines() if ":\t" in line)
    assert fields["Uid"].split() == ["65401"] * 4
    assert fields["Gid"].split() == ["65402"] * 4
    assert fields["Groups"].split() == []
    assert fields["NoNewPrivs"] == "1"
    for capabilities in ("CapPrm", "CapEff", "CapInh", "CapAmb"):
        assert int(fields[capabilities], 16) == 0


@root_only
async def test_setuid_programs_gain_no_privileges() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        Path(directory).chmod(0o755)
        copy = Path(directory) / "id"
        copy.write_bytes(Path("/usr/bin/id").read_bytes())
        copy.chmod(0o4755)
        plain = subprocess.run([copy, "-u"], user=65401, capture_output=True, text=True, check=True)
        if plain.stdout != "0\n":
            pytest.skip("/var/tmp is mounted nosuid")
        result = await Sandbox(UNNAMED).run(str(copy), ("-u",))
        assert result.stdout == b"65401\n"


async def test_resource_limits_are_set() -> None:
    limits = Limits(
        cpu_seconds=7, memory_bytes=1 << 29, file_bytes=4096, processes=99, open_files=11
    )
    table = await output_of(default_sandbox(), "cat /proc/self/limits", limits=limits)
    for name, value in (
        ("Max cpu time", 7),
        ("Max address space", 1 << 29),
        ("Max file size", 4096),
        ("Max processes", 99),
        ("Max open files", 11),
        ("Max core file size", 0),
    ):
        row = next(line for line in table.splitlines() if line.startswith(name))
        assert row[len(name) :].split()[:2] == [str(value)] * 2


async def test_environment_and_other_descriptors_are_not_inherited(tmp_path: Path) -> None:
    os.environ["BLX_SECRET"] = "s3cret"
    secret = os.open(tmp_path / "secret", os.O_RDWR | os.O_CREAT)
    os.set_inheritable(secret, True)
    passed = syscalls.memfd_create("lent")
    try:
        assert "s3cret" not in await output_of(default_sandbox(), "cat /proc/self/environ; env")
        fds = await output_of(default_sandbox(), "ls /proc/self/fd", fds=(passed,))
        assert str(passed) in fds.split()
        assert str(secret) not in fds.split()
        assert await output_of(default_sandbox(), "pwd") == "/\n"
    finally:
        del os.environ["BLX_SECRET"]
        os.close(secret)
        os.close(passed)


@root_only
async def test_passed_file_is_readable_but_its_directory_is_not(tmp_path: Path) -> None:
    private = tmp_path / "private"
    private.mkdir(mode=0o700)
    (private / "image").write_text("lent\n")
    (private / "image").chmod(0o444)
    fd = os.open(private / "image", os.O_RDONLY)
    try:
        assert await output_of(Sandbox(UNNAMED), f"cat {fd_path(fd)}", fds=(fd,)) == "lent\n"
        assert (await Sandbox(UNNAMED).run("cat", (str(private / "image"),))).status != 0
    finally:
        os.close(fd)


async def test_memory_is_limited() -> None:
    limits = Limits(memory_bytes=256 << 20)
    allocate = "import mmap; print(mmap.mmap(-1, {} << 20) is not None)"
    python = "/usr/bin/python3"
    assert (
        await default_sandbox().run(python, ("-c", allocate.format(64)), limits=limits)
    ).stdout == b"True\n"
    result = await default_sandbox().run(python, ("-c", allocate.format(512)), limits=limits)
    assert result.status != 0
    assert b"Cannot allocate memory" in result.stderr


MANY_THREADS = """
import threading
together = threading.Barrier(32)
def allocate():
    together.wait()
    kept = bytearray(100_000)
    together.wait()
threads = [threading.Thread(target=allocate) for _ in range(32)]
for thread in threads: thread.start()
for thread in threads: thread.join()
print(next(line for line in open("/proc/self/status") if line.startswith("VmPeak")).split()[1])
"""


async def test_threads_do_not_exhaust_the_address_space_limit() -> None:
    result = await default_sandbox().run("/usr/bin/python3", ("-c", MANY_THREADS))
    assert result.status == 0, result.stderr
    assert int(result.stdout) * 1024 < Limits().memory_bytes // 2


async def test_cpu_time_is_limited() -> None:
    result = await default_sandbox().run(
        "sh", ("-c", "while :; do :; done"), limits=Limits(cpu_seconds=1)
    )
    assert result.status in {-signal.SIGXCPU, -signal.SIGKILL}


async def test_file_size_is_limited(tmp_path: Path) -> None:
    fd = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT, 0o666)
    os.fchmod(fd, 0o666)
    try:
        write = f"head -c 100000 /dev/zero > {fd_path(fd)}"
        result = await default_sandbox().run(
            "sh", ("-c", write), fds=(fd,), limits=Limits(file_bytes=8192)
        )
        assert result.status != 0
        assert os.fstat(fd).st_size == 8192
    finally:
        os.close(fd)


@root_only
async def test_process_count_is_limited() -> None:
    """Root is exempt from this limit, so the test needs another user."""
    bomb = "for i in $(seq 50); do sleep 1 & done; wait"
    result = await Sandbox(UNNAMED).run("sh", ("-c", bomb), limits=Limits(processes=8))
    assert b"fork" in result.stderr


async def test_only_the_end_of_excessive_output_is_kept() -> None:
    flood = "head -c 50000000 /dev/zero; echo; echo end"
    result = await default_sandbox().run("sh", ("-c", flood), limits=Limits(output_bytes=10))
    assert result.stdout == b"\0" * 5 + b"\nend\n"


async def test_program_blocked_on_a_fifo_is_killed_at_the_timeout(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo", 0o666)
    fd = os.open(tmp_path / "fifo", os.O_RDWR)
    os.fchmod(fd, 0o666)
    script = f"read line <{fd_path(fd)}; : {os.getpid()}"
    try:
        with pytest.raises(TimeoutError):
            await default_sandbox().run(
                "sh", ("-c", script), fds=(fd,), limits=Limits(wall_seconds=0.5)
            )
    finally:
        os.close(fd)
    assert not is_running("sh", "-c", script)


async def test_cancellation_kills_the_program() -> None:
    mark = f"600.{os.getpid()}"
    async with asyncio.TaskGroup() as group:
        work = group.create_task(default_sandbox().run("sleep", (mark,)))
        deadline = time.monotonic() + 60
        while not is_running("sleep", mark):
            assert time.monotonic() < deadline
            await asyncio.sleep(0.01)
        work.cancel()
    assert not is_running("sleep", mark)


PARENT = """
import asyncio, sys
from blixard.security.sandbox import Identity, Sandbox

async def main():
    identity = Identity(65401, 65402) if sys.argv[2] == "0" else None
    await Sandbox(identity).run("sleep", (sys.argv[1],))

asyncio.run(main())
"""


async def test_program_does_not_outlive_a_killed_daemon() -> None:
    mark = f"601.{os.getpid()}"
    command = (sys.executable, "-c", PARENT, mark, str(os.geteuid()))
    parent = await asyncio.create_subprocess_exec(*command, cwd=ROOT)
    async with asyncio.timeout(60):
        while not is_running("sleep", mark):
            assert parent.returncode is None
            await asyncio.sleep(0.01)
        parent.kill()
        await parent.wait()
        while is_running("sleep", mark):
            await asyncio.sleep(0.01)


async def test_a_missing_program_is_named() -> None:
    with pytest.raises(FileNotFoundError, match="blx-none"):
        await default_sandbox().run("blx-none", ())


@root_only
def test_image_sandbox_uses_the_packaged_user(
    monkeypatch: pytest.MonkeyPatch, log_output: list[dict[str, object]]
) -> None:
    account = pwd.struct_passwd(("blixard-img", "x", 994, 993, "", "/", "/usr/sbin/nologin"))
    known = {"blixard-img": account}
    monkeypatch.setattr(module.pwd, "getpwnam", known.__getitem__)
    image_sandbox.cache_clear()
    try:
        assert image_sandbox().identity == Identity(994, 993)
        known.clear()
        image_sandbox.cache_clear()
        nameless = image_sandbox().identity
        assert nameless is not None
        with pytest.raises(KeyError):
            pwd.getpwuid(nameless.uid)
        assert log_output[-1]["log_level"] == "warning"
        assert "systemd-sysusers blixard.conf" in str(log_output[-1]["remedy"])
        monkeypatch.setattr(module.os, "geteuid", lambda: 1000)
        image_sandbox.cache_clear()
        assert image_sandbox().identity is None
        assert "not root" in str(log_output[-1]["event"])
    finally:
        image_sandbox.cache_clear()


def is_running(*command: str) -> bool:
    """Return whether the program itself is running, as opposed to the wrappers that confine it."""
    for directory in Path("/proc").glob("[0-9]*"):
        try:
            program, *arguments = (directory / "cmdline").read_text().rstrip("\0").split("\0")
            if (Path(program).name, *arguments) == command:
                return True
        except (FileNotFoundError, ProcessLookupError):
            continue
    return False


@pytest.fixture
def log_output():
    from structlog.testing import capture_logs

    with capture_logs() as entries:
        yield entries


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_sandbox_works_on_asyncio_and_uvloop(run: Any) -> None:
    """uvloop has its own subprocess code, which accepts fewer arguments than asyncio's."""
    assert run(output_of(default_sandbox(), "umask")) == "0077\n"
    with tempfile.TemporaryFile() as file:
        os.fchmod(file.fileno(), 0o644)
        os.write(file.fileno(), b"passed")
        script = f"cat {fd_path(file.fileno())}"
        assert run(output_of(default_sandbox(), script, fds=(file.fileno(),))) == "passed"
    with pytest.raises(TimeoutError):
        run(default_sandbox().run("sleep", ("600",), limits=Limits(wall_seconds=0.1)))
