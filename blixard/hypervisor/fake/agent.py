"""Simulates a guest agent that supports a few programs and keeps the guest's files in memory.

The files represent the guest's disk. They survive a guest reboot but not a daemon restart.
"""

from __future__ import annotations

import asyncio
import hashlib
import io
import posixpath
import shlex
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from typing import NamedTuple

from blixard.cloud_init.result import RESULT_PATH
from blixard.hypervisor.contract.agent import (
    OUTPUT_BYTES_MAX,
    GuestCommand,
    GuestExit,
    GuestFile,
    GuestOutput,
    not_a_directory_error,
)
from blixard.hypervisor.qga.session import not_connected_error, not_running_error
from blixard.model.errors import BlixardError, Code

ENVIRONMENT = {"PATH": "/usr/bin:/bin", "HOME": "/root"}
READ_BYTES = 64 * 1024

_DIRECTORIES = {"/", "/bin", "/dev", "/etc", "/root", "/tmp", "/usr", "/var"}  # noqa: S108
_DIRECTORIES.add(posixpath.dirname(RESULT_PATH))
_SPECIAL = {"/dev/null", "/dev/zero"}


class _File(NamedTuple):
    content: bytes
    mode: int
    kind: bytes = tarfile.REGTYPE
    link: str = ""


_BOOT_FILES = {
    RESULT_PATH: _File(b'{"v1": {"errors": []}}', 0o644),
    "/run/cloud-init/combined-cloud-config.json": _File(
        b'{"system_info": {"default_user": {"name": "debian"}}}', 0o600
    ),
}
"""What a guest has written by the time its agent answers."""


class FakeAgents:
    """The guest agents of all fake domains, by UUID. Implements `GuestAgentBackend`.

    :param check: returns the VM's name, or raises if its guest agent is unavailable.
    """

    def __init__(self, check: Callable[[str], str]) -> None:
        self._check = check
        self._files: dict[str, dict[str, _File]] = {}

    def forget(self, uuid: str) -> None:
        """Delete the files of a removed domain."""
        self._files.pop(uuid, None)

    async def run_in_guest(
        self, uuid: str, command: GuestCommand
    ) -> AsyncGenerator[GuestOutput | GuestExit, None]:
        """See GuestAgentBackend."""
        name = self._check(uuid)
        program = _PROGRAMS.get(posixpath.basename(command.argv[0]))
        if program is None:
            raise BlixardError(
                Code.NOT_FOUND, f"VM {name} has no program {command.argv[0]!r}", field="command"
            )
        loop = asyncio.get_running_loop()
        deadline = loop.time() + command.timeout_seconds
        printed = {"stdout": 0, "stderr": 0}
        for step in program(command):
            self._check(uuid)
            if isinstance(step, float):
                await asyncio.sleep(max(0.0, min(step, deadline - loop.time())))
            elif isinstance(step, GuestExit):
                yield step
                return
            else:
                yield step
                await asyncio.sleep(0)
                printed["stdout"] += len(step.stdout)
                printed["stderr"] += len(step.stderr)
            if max(printed.values()) > OUTPUT_BYTES_MAX:
                yield GuestExit(signal=9, truncated=True)
                return
            if loop.time() >= deadline:
                raise BlixardError(
                    Code.DEADLINE_EXCEEDED,
                    f"the command in VM {name} was killed: it ran longer than "
                    f"{command.timeout_seconds:g} s",
                    field="timeout_seconds",
                )
        yield GuestExit()

    async def write_to_guest(
        self, uuid: str, path: str, mode: int, body: AsyncIterator[bytes]
    ) -> GuestFile:
        """See GuestAgentBackend."""
        name = self._check(uuid)
        if self._is_directory(uuid, path):
            raise _path_error(
                path, name, "is a directory: name a file, or copy it as a directory (-r)"
            )
        if not self._is_directory(uuid, posixpath.dirname(path)):
            raise _path_error(path, name, "is in a directory that does not exist")
        content = b"".join([data async for data in body])
        self._check(uuid)
        self._files.setdefault(uuid, {})[path] = _File(content, mode)
        return _file_metadata(self._files[uuid][path])

    async def read_from_guest(
        self, uuid: str, path: str
    ) -> AsyncGenerator[GuestFile | bytes, None]:
        """See GuestAgentBackend."""
        name = self._check(uuid)
        if self._is_directory(uuid, path):
            raise _path_error(
                path, name, "is a directory: name a file, or copy it as a directory (-r)"
            )
        if path in _SPECIAL:
            raise _path_error(path, name, "is not a regular file")
        file = self._files.get(uuid, {}).get(path) or _BOOT_FILES.get(path)
        if file is None:
            raise _path_error(path, name, "does not exist", Code.NOT_FOUND)
        yield GuestFile(size_bytes=len(file.content), mode=file.mode)
        for offset in range(0, len(file.content), READ_BYTES):
            self._check(uuid)
            yield file.content[offset : offset + READ_BYTES]
        yield _file_metadata(file)

    async def write_directory(self, uuid: str, path: str, body: AsyncIterator[bytes]) -> GuestFile:
        """See GuestAgentBackend."""
        name = self._check(uuid)
        files = self._files.setdefault(uuid, {})
        if path in _SPECIAL or (path in files and not self._is_directory(uuid, path)):
            raise not_a_directory_error(path, name)
        if not self._is_directory(uuid, posixpath.dirname(path)):
            raise _path_error(
                path, name, "is in a directory that does not exist", field="directory"
            )
        archive = b"".join([data async for data in body])
        self._check(uuid)
        try:
            unpacked = _unpack_archive(archive, path)
        except tarfile.TarError as error:
            raise _path_error(
                path, name, f"cannot be copied: {error}", field="directory"
            ) from error
        for member_path, file in unpacked.items():
            exists = member_path in files or member_path in _DIRECTORIES
            if exists and self._is_directory(uuid, member_path) != (file.kind == tarfile.DIRTYPE):
                text = (
                    f"was not changed: {member_path} is a directory on one side of the copy but "
                    "not on the other"
                )
                raise _path_error(path, name, text, field="directory")
        files.update(
            {
                member_path: file
                for member_path, file in unpacked.items()
                if not self._is_directory(uuid, member_path)
            }
        )
        return _file_metadata(_File(archive, 0o600))

    async def read_directory(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """See GuestAgentBackend."""
        name = self._check(uuid)
        files = self._files.get(uuid, {})
        if not self._is_directory(uuid, path):
            if path in files or path in _SPECIAL:
                raise not_a_directory_error(path, name)
            raise _path_error(path, name, "does not exist", Code.NOT_FOUND, field="directory")
        archive = _File(_pack_archive(files, path), 0o600)
        yield GuestFile(size_bytes=len(archive.content), mode=archive.mode)
        for offset in range(0, len(archive.content), READ_BYTES):
            self._check(uuid)
            yield archive.content[offset : offset + READ_BYTES]
        yield _file_metadata(archive)

    def read_ssh_keys(self, uuid: str, user: str) -> tuple[str, ...]:
        """See GuestAgentBackend. Every user exists, and a boot adds no keys."""
        self._check(uuid)
        file = self._files.get(uuid, {}).get(f"/home/{user}/.ssh/authorized_keys")
        return tuple(file.content.decode().splitlines()) if file else ()

    def change_ssh_keys(
        self, uuid: str, user: str, add: Sequence[str], remove: Sequence[str]
    ) -> None:
        """See GuestAgentBackend."""
        lines = dict.fromkeys((*self.read_ssh_keys(uuid, user), *add))
        content = "".join(f"{line}\n" for line in lines if line not in remove).encode()
        files = self._files.setdefault(uuid, {})
        files[f"/home/{user}/.ssh/authorized_keys"] = _File(content, 0o600)

    def set_password(self, uuid: str, user: str, password: str) -> None:
        """Write the password to /etc/shadow, which then has no other user."""
        self._check(uuid)
        content = f"{user}:{password}\n".encode()
        self._files.setdefault(uuid, {})["/etc/shadow"] = _File(content, 0o600)

    def _is_directory(self, uuid: str, path: str) -> bool:
        file = self._files.get(uuid, {}).get(path)
        return path in _DIRECTORIES or (file is not None and file.kind == tarfile.DIRTYPE)


def _unpack_archive(archive: bytes, path: str) -> dict[str, _File]:
    files = {path: _File(b"", 0o755, tarfile.DIRTYPE)}
    with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
        for member in tar:
            file = tar.extractfile(member) if member.isreg() or member.islnk() else None
            files[posixpath.normpath(f"{path}/{member.name}")] = (
                _File(b"", member.mode, member.type, member.linkname)
                if file is None
                else _File(file.read(), member.mode)
            )
    return files


def _pack_archive(files: Mapping[str, _File], path: str) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for member_path, file in sorted(files.items()):
            if posixpath.commonpath((member_path, path)) == path:
                member = tarfile.TarInfo(posixpath.relpath(member_path, path))
                member.type, member.linkname = file.kind, file.link
                member.mode, member.size = file.mode, len(file.content)
                tar.addfile(member, io.BytesIO(file.content))
    return archive.getvalue()


def _file_metadata(file: _File) -> GuestFile:
    return GuestFile(
        size_bytes=len(file.content),
        mode=file.mode,
        sha256=hashlib.sha256(file.content).hexdigest(),
        verified=True,
    )


def _path_error(
    path: str, name: str, text: str, code: Code = Code.FAILED_PRECONDITION, *, field: str = "path"
) -> BlixardError:
    return BlixardError(code, f"{path} in VM {name} {text}", field=field)


def check_agent(name: str, *, running: bool, present: bool) -> str:
    """Return `name`, or raise FAILED_PRECONDITION if the guest agent is unavailable."""
    if not running:
        raise not_running_error(name)
    if not present:
        raise not_connected_error(name)
    return name


_Step = GuestOutput | GuestExit | float


def _echo(command: GuestCommand) -> list[_Step]:
    return [GuestOutput(stdout=_line(command.argv[1:]))]


def _line(words: tuple[str, ...] | list[str]) -> bytes:
    return " ".join(words).encode() + b"\n"


def _cat(command: GuestCommand) -> list[_Step]:
    return [GuestOutput(stdout=command.stdin)] if command.stdin else []


def _env(command: GuestCommand) -> list[_Step]:
    environment: Mapping[str, str] = {**ENVIRONMENT, **command.environment}
    return [GuestOutput(stdout="".join(f"{k}={v}\n" for k, v in environment.items()).encode())]


def _sleep(command: GuestCommand) -> list[_Step]:
    return [float(command.argv[1])]


def _yes(command: GuestCommand) -> list[_Step]:
    piece = GuestOutput(stdout=b"y\n" * (1 << 19))
    return [piece] * (OUTPUT_BYTES_MAX // len(piece.stdout) + 1)


def _sh(command: GuestCommand) -> list[_Step]:
    """Simulate ``sh -c TEXT`` with echo, sleep, exit and kill, separated by semicolons."""
    steps: list[_Step] = []
    for statement in command.argv[2].split(";"):
        words = shlex.split(statement)
        if words[0] == "echo":
            errors = words[-1] == ">&2"
            text = _line(words[1:-1] if errors else words[1:])
            steps.append(GuestOutput(stderr=text) if errors else GuestOutput(stdout=text))
        elif words[0] == "sleep":
            steps.append(float(words[1]))
        elif words[0] == "exit":
            steps.append(GuestExit(exit_code=int(words[1])))
        elif words[0] == "kill":
            steps.append(GuestExit(signal=int(words[1].lstrip("-"))))
        else:
            steps.append(GuestOutput(stderr=f"sh: {words[0]}: not found\n".encode()))
            steps.append(GuestExit(exit_code=127))
    return steps


_PROGRAMS: dict[str, Callable[[GuestCommand], list[_Step]]] = {
    "cat": _cat,
    "echo": _echo,
    "env": _env,
    "false": lambda _: [GuestExit(exit_code=1)],
    "sh": _sh,
    "sleep": _sleep,
    "true": lambda _: [GuestExit()],
    "yes": _yes,
}
