"""Copies directories to and from a guest as a tar archive, using the guest's own tar.

The archive is stored in the guest temporarily, so that its checksum can be verified before any file
is extracted.
"""

from __future__ import annotations

import posixpath
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from blixard.hypervisor.contract.agent import GuestFile, not_a_directory_error
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.qga import file_copy, shell
from blixard.hypervisor.qga.scripts import PACK, PREPARE_PACK, PREPARE_UNPACK, UNPACK
from blixard.hypervisor.qga.session import AgentSession, malformed_reply_error, sanitize
from blixard.model.errors import BlixardError, Code

TAR_SECONDS = 3600.0

_TEMPORARY_DIRECTORIES = ("/var/tmp", "/tmp", "/root")  # noqa: S108 - guest paths, used with a random name


async def write(
    session: AgentSession, path: str, body: AsyncIterator[bytes], token: str
) -> GuestFile:
    """Implement GuestAgentBackend.write_directory. `token` makes the temporary name unique."""
    name, parent = f".blixard-{token}", posixpath.dirname(path)
    result = await shell.run(session, PREPARE_UNPACK, path, parent, name)
    _check_result(session, path, result)
    work_directory = posixpath.join(path if result.first_word == "inside" else parent, name)
    try:
        archive = await file_copy.write(session, f"{work_directory}/archive", 0o600, body, token)
        _check_result(
            session,
            path,
            await shell.run(session, UNPACK, work_directory, path, timeout_seconds=TAR_SECONDS),
        )
    finally:
        await run_uninterrupted(file_copy.remove(session, work_directory))
    return archive


async def read(
    session: AgentSession, path: str, token: str
) -> AsyncGenerator[GuestFile | bytes, None]:
    """Implement GuestAgentBackend.read_directory."""
    name = f".blixard-{token}"
    result = await shell.run(session, PREPARE_PACK, path, name, *_TEMPORARY_DIRECTORIES)
    _check_result(session, path, result)
    if result.first_word not in _TEMPORARY_DIRECTORIES:
        raise malformed_reply_error(session.name, "guest-exec")
    work_directory = f"{result.first_word}/{name}"
    try:
        _check_result(
            session,
            path,
            await shell.run(session, PACK, work_directory, path, timeout_seconds=TAR_SECONDS),
        )
        async with aclosing(file_copy.read(session, f"{work_directory}/archive")) as parts:
            async for part in parts:
                yield part
    finally:
        await run_uninterrupted(file_copy.remove(session, work_directory))


_SCRIPT_ERRORS = {
    "missing": (Code.NOT_FOUND, "does not exist"),
    "parent": (Code.FAILED_PRECONDITION, "is in a directory that does not exist"),
    "whole": (Code.FAILED_PRECONDITION, "is the guest's root directory: specify a subdirectory"),
    "tar": (Code.FAILED_PRECONDITION, "cannot be copied: tar is not installed in the guest"),
}


def _check_result(session: AgentSession, path: str, result: shell.ScriptResult) -> None:
    """Raise the error that a script reported, if any."""
    if result.status == 0:
        return
    if result.first_word == "file":
        raise not_a_directory_error(path, session.name)
    code, problem = _SCRIPT_ERRORS.get(
        result.first_word,
        (Code.FAILED_PRECONDITION, f"cannot be copied: {shell.describe_failure(result)}"),
    )
    if result.first_word == "clash":
        clashing_path = sanitize(result.output.removeprefix("clash"))
        problem = (
            f"was not changed: {clashing_path} is a directory on one side of the copy but not on "
            "the other"
        )
    raise BlixardError(code, f"{path} in VM {session.name} {problem}", field="directory")
