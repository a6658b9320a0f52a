"""Runs the programs `rbd`, `rados` and `ceph` against an RBD pool.

Ceph's Python bindings are not used in the daemon, because a call hangs while an OSD is down, and
only a process can be killed. The programs read no configuration file and no keyring of the host.
"""

from __future__ import annotations

import asyncio
import errno
import json
import os
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Literal

from blixard.hypervisor.ceph import read_process
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model.errors import BlixardError, Code
from blixard.syscalls import memfd_create

Program = Literal["rbd", "rados", "ceph", "read_process"]

OPERATION_SECONDS = 15
"""How long a program waits for one reply of a monitor or an OSD."""
DEADLINE_SECONDS = 60.0
"""The default limit for a whole program."""
_PROGRAM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
_COMMANDS = {"read_process": ("/usr/bin/python3", "-I", read_process.__file__)}
_MESSAGE_LENGTH_MAX = 300
_LOG_LINE = re.compile(r"\d{4}-\d\d-\d\dT\S+ [0-9a-f]+ +-?\d+ ")
_NOT_CONNECTED = re.compile("connect(ing)? to the cluster|failed to fetch mon config")
_ERROR_NUMBER = re.compile(r"\((\d+)\) [A-Z]|\[errno (\d+)\]")


class CephError(BlixardError):
    """A program has failed or timed out. The code is UNAVAILABLE.

    `errno` is the cause, such as ENOENT for a missing image, or 0 if it is unknown. It is
    EKEYREJECTED for a wrong user or key, ENOTCONN if no monitor answers, and ETIMEDOUT for any
    other missing reply.
    """

    def __init__(self, message: str, number: int = 0) -> None:
        super().__init__(Code.UNAVAILABLE, message)
        self.errno = number


async def run(
    connection: CephConnection,
    program: Program,
    *arguments: str,
    stdin: bytes = b"",
    deadline_seconds: float | None = DEADLINE_SECONDS,
    operation_seconds: int = OPERATION_SECONDS,
) -> bytes:
    """Run a program, and return its output. A cancellation kills the program.

    The pool is not implied: name an image as ``POOL/IMAGE``, or pass ``--pool``.

    :param deadline_seconds: None for work that grows with the size of a disk.
    :raises CephError: if the program is missing, fails or misses a deadline.
    """
    with _key_descriptor(connection) as key:
        options = _connection_options(connection, key, operation_seconds)
        process = await _start(program, [*options, *arguments], key)
    try:
        async with asyncio.timeout(deadline_seconds):
            stdout, stderr = await process.communicate(stdin)
    except TimeoutError:
        message = f"Ceph did not answer within {deadline_seconds:g} s"
        raise CephError(message, errno.ETIMEDOUT) from None
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    if process.returncode:
        text = stderr.decode(errors="replace").replace(connection.key, "***")
        raise _failure(program, process.returncode, text)
    return stdout


async def run_json(
    connection: CephConnection,
    program: Program,
    *arguments: str,
    deadline_seconds: float | None = DEADLINE_SECONDS,
    operation_seconds: int = OPERATION_SECONDS,
) -> Any:
    """Like `run`, with ``--format json``. Return the first JSON document of the output.

    Ceph 16 prints two documents for ``osd blocklist ls``.
    """
    output = await run(
        connection,
        program,
        *arguments,
        "--format=json",
        deadline_seconds=deadline_seconds,
        operation_seconds=operation_seconds,
    )
    try:
        return json.JSONDecoder().raw_decode(output.decode().lstrip())[0]
    except ValueError as error:
        raise CephError(f"{program} printed invalid JSON: {error}") from error


async def query_monitors(
    connection: CephConnection,
    queries: Sequence[str],
    *,
    deadline_seconds: float,
    operation_seconds: int,
) -> list[Any]:
    """Return the JSON output of several read-only `ceph` commands. Raises like `run`.

    One process runs all commands, because starting `ceph` costs much more than a command does.
    """
    output = await run(
        connection,
        "ceph",
        "--format=json",
        stdin="".join(f"{query}\n" for query in queries).encode(),
        deadline_seconds=deadline_seconds,
        operation_seconds=operation_seconds,
    )
    with suppress(ValueError):
        documents = [json.loads(line) for line in output.splitlines() if line.strip()]
        if len(documents) == len(queries):
            return documents
    # `ceph` has no exit code for a failed command on its standard input, so run each command alone.
    return [
        await run_json(
            connection,
            "ceph",
            *query.split(),
            deadline_seconds=deadline_seconds,
            operation_seconds=operation_seconds,
        )
        for query in queries
    ]


@contextmanager
def _key_descriptor(connection: CephConnection) -> Iterator[int]:
    """Yield a file in memory that holds the key, for a child process to inherit.

    The child reads ``/proc/self/fd/N``, so the key is in no argument and on no disk.
    """
    descriptor = memfd_create("ceph-key")
    try:
        os.write(descriptor, connection.key.encode())
        yield descriptor
    finally:
        os.close(descriptor)


def _connection_options(connection: CephConnection, key: int, seconds: int) -> list[str]:
    return [
        f"--conf={os.devnull}",
        f"--mon-host={','.join(connection.monitors)}",
        f"--id={connection.user}",
        f"--keyfile=/proc/self/fd/{key}",
        f"--keyring={os.devnull}",
        f"--client-mount-timeout={seconds}",
        f"--rados-mon-op-timeout={seconds}",
        f"--rados-osd-op-timeout={seconds}",
        *(f"--{name}={value}" for name, value in connection.settings.items()),
    ]


async def _start(program: Program, arguments: list[str], key: int) -> asyncio.subprocess.Process:
    name, *leading = _COMMANDS.get(program, (program,))
    if (path := shutil.which(name, path=_PROGRAM_PATH)) is None:
        raise CephError(f"{program} is not installed: install ceph-common and qemu-block-extra")
    try:
        return await asyncio.create_subprocess_exec(
            path,
            *leading,
            *arguments,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            # The daemon's environment could add options through CEPH_ARGS.
            env={"PATH": _PROGRAM_PATH, "LC_ALL": "C", "TZ": "UTC"},
            pass_fds=(key,),
        )
    except OSError as error:
        raise CephError(f"cannot run {program}: {error.strerror}") from error


def _failure(program: Program, exit_code: int, stderr: str) -> CephError:
    """Return the error for a failed program, whose own message follows its library's log."""
    if "failed to decode key" in stderr:
        return CephError(
            "this node's Ceph client is too old for the type of the pool's key: upgrade "
            "ceph-common and librbd1, or give the pool a key of the type aes",
            errno.ENOKEY,
        )
    lines = [line.strip() for line in stderr.splitlines() if line.strip()]
    own_lines = [line for line in lines if not _LOG_LINE.match(line)] or lines[-1:]
    text = "".join(filter(str.isprintable, " ".join(own_lines)))[-_MESSAGE_LENGTH_MAX:]
    # rbd and ceph exit with the error number. rados, and every failure to connect, exit with 1.
    number = max(exit_code, 0)
    if exit_code == 1:
        found = _ERROR_NUMBER.findall(" ".join(own_lines))
        number = int("".join(found[-1])) if found else 0
    # A rejected key ends in the same timeout as a missing monitor, and differs only in the log.
    if "handle_auth_bad_method" in stderr and _NOT_CONNECTED.search(stderr):
        number = errno.EKEYREJECTED
    elif _NOT_CONNECTED.search(stderr):
        number = errno.ENOTCONN
    return CephError(text or f"{program} exited with code {exit_code}", number)
