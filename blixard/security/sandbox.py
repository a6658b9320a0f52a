"""Programs that parse bytes from strangers, run with nothing worth taking over.

A disk image is written by whoever uploads it, or by a guest, and QEMU's parsers have had their
holes. So `qemu-img` runs as a user of its own that owns nothing, with no way to new privileges,
nothing of this process's environment, limits on everything that can grow, and open descriptors in
the place of paths.

util-linux's prlimit(1) and setpriv(1) do that between fork and exec; Python code there (a
``preexec_fn``) could deadlock in a process that has threads.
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

_log = structlog.get_logger(__name__)

IMAGE_USER = "blixard-img"
"""The account that reads foreign disk images; packaging/sysusers.d makes it."""

CONFINERS = ("prlimit", "setpriv")

# systemd's range for users that exist only while a service runs (systemd.io/UIDS-GIDS).
_NAMELESS = range(65519, 61183, -1)
_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"

# For each thread glibc's malloc reserves 64 MiB of addresses, which count against the limit like
# memory in use: qemu-img, whose threads are as many as its requests, could not start the next one.
_ENVIRONMENT = {"MALLOC_ARENA_MAX": "1"}

# Not the `umask` argument of subprocess, which uvloop refuses. The shell exports PWD of its own.
_PRIVATE_FILES = 'umask 077 && unset PWD && exec "$@"'


@dataclass(frozen=True)
class Identity:
    """Who a sandboxed program is."""

    uid: int
    gid: int


@dataclass(frozen=True, kw_only=True)
class Limits:
    """What one run may take; see setrlimit(2).

    :param file_bytes: how long a file may become by its writes.
    :param processes: processes and threads of the sandbox's user, all its runs together.
    :param output_bytes: how much of the end of its output, and of its errors, is kept.
    """

    wall_seconds: float = 60.0
    cpu_seconds: int = 60
    memory_bytes: int = 1 << 30
    file_bytes: int = 1 << 30
    processes: int = 256
    open_files: int = 64
    output_bytes: int = 16 << 10


@dataclass(frozen=True)
class Ended:
    """How a run ended: exit status, negative for a signal's number; the end of what it said."""

    status: int
    output: bytes
    errors: bytes

    def as_os_error(self) -> OSError | None:
        """The limit or the full disk that has ended it, if one has; time is a TimeoutError."""
        if self.status in {-signal.SIGXCPU, -signal.SIGKILL}:
            return TimeoutError()
        for number in (errno.EFBIG, errno.ENOSPC, errno.EDQUOT):
            # In English: the program has no locale.
            if os.strerror(number).encode() in self.errors:
                return OSError(number, os.strerror(number))
        if self.status == -signal.SIGXFSZ:
            return OSError(errno.EFBIG, os.strerror(errno.EFBIG))
        return None


class Sandbox:
    """Runs programs apart from this one.

    :param identity: whom they run as, or None for this process's own user; only root can
        choose, and every other limit holds all the same.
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
        stdin: int = asyncio.subprocess.DEVNULL,
    ) -> Ended:
        """Run a program to its end. A cancelled caller sees it dead.

        :param fds: descriptors that it inherits under the same numbers; `fd_path` names them.
            Whoever opens such a name again needs the rights to the file, not to its directory.
        :param on_output: given its output as it comes.
        :raises FileNotFoundError: where the program, setpriv or prlimit is not installed.
        :raises TimeoutError: when it took longer than its wall-clock time; it is dead then.
        """
        process = await asyncio.create_subprocess_exec(
            *self._confinement(limits),
            _found(program),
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
            async with asyncio.timeout(limits.wall_seconds), asyncio.TaskGroup() as group:
                output = group.create_task(_end_of(process.stdout, limits.output_bytes, on_output))
                errors = group.create_task(_end_of(process.stderr, limits.output_bytes))
                status = await process.wait()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        return Ended(status, output.result(), errors.result())

    def _confinement(self, limits: Limits) -> tuple[str, ...]:
        confined: tuple[str, ...] = (
            *(_found("sh"), "-c", _PRIVATE_FILES, "sh"),
            _found("prlimit"),
            f"--cpu={limits.cpu_seconds}",
            f"--as={limits.memory_bytes}",
            f"--fsize={limits.file_bytes}",
            f"--nproc={limits.processes}",
            f"--nofile={limits.open_files}",
            "--core=0",
            "--",
            _found("setpriv"),
            "--no-new-privs",
            "--pdeathsig=KILL",
        )
        if self.identity is not None:
            ids = (f"--reuid={self.identity.uid}", f"--regid={self.identity.gid}")
            confined += (*ids, "--clear-groups")
        return (*confined, "--")


def fd_path(fd: int) -> str:
    """The name of a descriptor in the process that has it."""
    return f"/dev/fd/{fd}"


@cache
def image_sandbox() -> Sandbox:
    """The sandbox for disk images that this process can make; the log says once which."""
    if os.geteuid() != 0:
        _log.info("disk images are parsed in a sandbox, but by the daemon's own user: not root")
        return Sandbox(None)
    try:
        account = pwd.getpwnam(IMAGE_USER)
    except KeyError:
        uid = next(uid for uid in _NAMELESS if not _is_taken(uid))
        _log.warning(
            "the user for parsing disk images does not exist; one without a name takes its place",
            user=IMAGE_USER,
            uid=uid,
            remedy="systemd-sysusers packaging/sysusers.d/blixard.conf, then restart blixardd",
        )
        return Sandbox(Identity(uid, uid))
    _log.info("disk images are parsed in a sandbox", user=IMAGE_USER, uid=account.pw_uid)
    return Sandbox(Identity(account.pw_uid, account.pw_gid))


def _is_taken(uid: int) -> bool:
    try:
        pwd.getpwuid(uid)
    except KeyError:
        return False
    return True


def _found(program: str) -> str:
    path = shutil.which(program) or shutil.which(program, path=_PATH)
    if path is None:
        raise FileNotFoundError(program)
    return path


async def _end_of(
    stream: asyncio.StreamReader, count: int, heard: Callable[[bytes], None] | None = None
) -> bytes:
    """The last bytes of a stream; a flood costs no memory."""
    kept = b""
    while data := await stream.read(1 << 16):
        kept = (kept + data)[-count:]
        if heard is not None:
            heard(data)
    return kept
