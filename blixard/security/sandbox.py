"""Runs programs that parse untrusted data with minimal privileges.

A disk image is written by its uploader or by a guest, and QEMU's parsers have had vulnerabilities.
`qemu-img` therefore runs as a dedicated user that owns nothing. The process cannot gain privileges,
inherits none of this process's environment, has resource limits, and receives open descriptors
instead of paths.

util-linux's prlimit(1) and setpriv(1) apply these restrictions. A ``preexec_fn`` is not used,
because Python code that runs between fork and exec could deadlock in a process that has threads.
"""

from __future__ import annotations

import asyncio
import errno
import os
import pwd
import shutil
import signal
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache

import structlog

from blixard.fileio.priority import BULK_NICENESS

_log = structlog.get_logger(__name__)

IMAGE_USER = "blixard-img"
"""The account that parses untrusted disk images. packaging/sysusers.d creates it."""

SANDBOX_TOOLS = ("prlimit", "setpriv")

# systemd's range for users that exist only while a service runs (systemd.io/UIDS-GIDS).
_FALLBACK_UIDS = range(65519, 61183, -1)
_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"

# glibc's malloc reserves 64 MiB of address space per thread, which counts against the memory limit.
# qemu-img starts one thread per request, so it would run out of address space unless malloc is
# limited to one arena.
_ENVIRONMENT = {"MALLOC_ARENA_MAX": "1"}

# A shell sets the umask, because uvloop rejects subprocess's `umask` argument. The shell would
# export PWD, so PWD is unset.
# The program must not inherit the daemon's protection from the OOM killer.
_SETUP_SCRIPT = 'echo 0 2>/dev/null >/proc/self/oom_score_adj; umask 077 && unset PWD && exec "$@"'


@dataclass(frozen=True)
class Identity:
    """The user and group under which a sandboxed program runs."""

    uid: int
    gid: int


@dataclass(frozen=True, kw_only=True)
class Limits:
    """Resource limits for one run; see setrlimit(2).

    :param file_bytes: maximum size of a file that the program writes.
    :param processes: processes and threads of the sandbox user, across all runs.
    :param output_bytes: how many trailing bytes of stdout, and of stderr, are kept.
    """

    wall_seconds: float = 60.0
    cpu_seconds: int = 60
    memory_bytes: int = 1 << 30
    file_bytes: int = 1 << 30
    processes: int = 256
    open_files: int = 64
    output_bytes: int = 16 << 10


@dataclass(frozen=True)
class RunResult:
    """A run's exit status (negative for a signal number) and the tails of stdout and stderr."""

    status: int
    stdout: bytes
    stderr: bytes

    def as_os_error(self) -> OSError | None:
        """Return the error if a limit or a full disk ended the run.

        An exceeded CPU time limit is returned as a TimeoutError.
        """
        if self.status in {-signal.SIGXCPU, -signal.SIGKILL}:
            return TimeoutError()
        for number in (errno.EFBIG, errno.ENOSPC, errno.EDQUOT):
            # The messages are in English, because the program has no locale.
            if os.strerror(number).encode() in self.stderr:
                return OSError(number, os.strerror(number))
        if self.status == -signal.SIGXFSZ:
            return OSError(errno.EFBIG, os.strerror(errno.EFBIG))
        return None


class Sandbox:
    """Runs programs as confined subprocesses.

    :param identity: the user to run as, or None for this process's user. Only root can switch
        users. All other restrictions apply in both cases.
    """

    def __init__(self, identity: Identity | None) -> None:
        self.identity = identity

    async def run(
        self,
        program: str,
        arguments: Sequence[str],
        *,
        fds: Sequence[int] = (),
        limits: Limits = Limits(),
        environment: Mapping[str, str] | None = None,
        on_output: Callable[[bytes], None] | None = None,
        on_start: Callable[[int], None] = lambda pid: None,
        stdin: int = asyncio.subprocess.DEVNULL,
    ) -> RunResult:
        """Run a program to completion. Cancellation kills the program and waits for its exit.

        :param fds: descriptors that the program inherits under the same numbers; `fd_path` returns
            their paths. Opening such a path requires access to the file, but not to its directory.
        :param on_output: called with the program's output as it arrives.
        :param on_start: called with the program's process ID.
        :raises FileNotFoundError: if the program, setpriv or prlimit is not installed.
        :raises TimeoutError: if the wall-clock limit is exceeded. The program has been killed.
        """
        process = await asyncio.create_subprocess_exec(
            *self._command_prefix(limits),
            _find_program(program),
            *arguments,
            stdin=stdin,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env={**_ENVIRONMENT, **(environment or {})},
            cwd="/",
            pass_fds=tuple(fds),
        )
        assert process.stdout is not None and process.stderr is not None
        try:
            on_start(process.pid)
            async with asyncio.timeout(limits.wall_seconds), asyncio.TaskGroup() as group:
                output = group.create_task(
                    _read_tail(process.stdout, limits.output_bytes, on_output)
                )
                errors = group.create_task(_read_tail(process.stderr, limits.output_bytes))
                status = await process.wait()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        return RunResult(status, output.result(), errors.result())

    def _command_prefix(self, limits: Limits) -> tuple[str, ...]:
        prefix: tuple[str, ...] = (
            *(_find_program("sh"), "-c", _SETUP_SCRIPT, "sh"),
            *(_find_program("nice"), "-n", str(BULK_NICENESS)),
            _find_program("prlimit"),
            f"--cpu={limits.cpu_seconds}",
            f"--as={limits.memory_bytes}",
            f"--fsize={limits.file_bytes}",
            f"--nproc={limits.processes}",
            f"--nofile={limits.open_files}",
            "--core=0",
            "--",
            _find_program("setpriv"),
            "--no-new-privs",
            "--pdeathsig=KILL",
        )
        if self.identity is not None:
            ids = (f"--reuid={self.identity.uid}", f"--regid={self.identity.gid}")
            prefix += (*ids, "--clear-groups")
        return (*prefix, "--")


def fd_path(fd: int) -> str:
    """Return the path under which a process can open its own descriptor `fd`."""
    return f"/dev/fd/{fd}"


@cache
def image_sandbox() -> Sandbox:
    """Return the best available sandbox for disk images, and log the choice once."""
    if os.geteuid() != 0:
        _log.info(
            "disk images are parsed in a sandbox as the daemon's user, because the daemon is not "
            "root"
        )
        return Sandbox(None)
    try:
        account = pwd.getpwnam(IMAGE_USER)
    except KeyError:
        uid = next(uid for uid in _FALLBACK_UIDS if not _is_uid_in_use(uid))
        _log.warning(
            "the user for parsing disk images does not exist; using an unassigned UID instead",
            user=IMAGE_USER,
            uid=uid,
            remedy="systemd-sysusers blixard.conf, then restart blixardd",
        )
        return Sandbox(Identity(uid, uid))
    _log.info("disk images are parsed in a sandbox", user=IMAGE_USER, uid=account.pw_uid)
    return Sandbox(Identity(account.pw_uid, account.pw_gid))


def _is_uid_in_use(uid: int) -> bool:
    try:
        pwd.getpwuid(uid)
    except KeyError:
        return False
    return True


def _find_program(program: str) -> str:
    path = shutil.which(program) or shutil.which(program, path=_PATH)
    if path is None:
        raise FileNotFoundError(program)
    return path


async def _read_tail(
    stream: asyncio.StreamReader, count: int, on_output: Callable[[bytes], None] | None = None
) -> bytes:
    """Return the last `count` bytes of a stream, using bounded memory."""
    tail = b""
    while data := await stream.read(1 << 16):
        tail = (tail + data)[-count:]
        if on_output is not None:
            on_output(data)
    return tail
