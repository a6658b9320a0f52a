"""Copies directories to and from a guest as a tar archive, using the guest's own tar.

The archive is stored in the guest temporarily, so both sides can hash it before anything changes.
"""

from __future__ import annotations

import posixpath
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from blixard.hypervisor.contract.agent import GuestFile, no_directory
from blixard.hypervisor.host.keyed_queue import uninterrupted
from blixard.hypervisor.qga import copying, shell
from blixard.hypervisor.qga.link import Link, nonsense, told
from blixard.hypervisor.qga.scripts import PACK, PLACE_FOR_PACKING, PLACE_FOR_UNPACKING, UNPACK
from blixard.model.errors import BlixardError, Code

TAR_SECONDS = 3600.0

_PLACES = ("/var/tmp", "/tmp", "/root")  # noqa: S108 - guest paths, used with a random name


async def write(link: Link, path: str, body: AsyncIterator[bytes], token: str) -> GuestFile:
    """Implement GuestAgents.write_directory. `token` makes the temporary name unique."""
    name, parent = f".blixard-{token}", posixpath.dirname(path)
    result = await shell.run(link, PLACE_FOR_UNPACKING, path, parent, name)
    _check(link, path, result)
    place = posixpath.join(path if result.word == "inside" else parent, name)
    try:
        archive = await copying.write(link, f"{place}/archive", 0o600, body, token)
        _check(link, path, await shell.run(link, UNPACK, place, path, seconds=TAR_SECONDS))
    finally:
        await uninterrupted(copying.remove(link, place))
    return archive


async def read(link: Link, path: str, token: str) -> AsyncGenerator[GuestFile | bytes, None]:
    """Implement GuestAgents.read_directory."""
    name = f".blixard-{token}"
    result = await shell.run(link, PLACE_FOR_PACKING, path, name, *_PLACES)
    _check(link, path, result)
    if result.word not in _PLACES:
        raise nonsense(link.name, "guest-exec")
    place = f"{result.word}/{name}"
    try:
        _check(link, path, await shell.run(link, PACK, place, path, seconds=TAR_SECONDS))
        async with aclosing(copying.read(link, f"{place}/archive")) as parts:
            async for part in parts:
                yield part
    finally:
        await uninterrupted(copying.remove(link, place))


_WORDS = {
    "missing": (Code.NOT_FOUND, "does not exist"),
    "parent": (Code.FAILED_PRECONDITION, "is in a directory that does not exist"),
    "whole": (Code.FAILED_PRECONDITION, "is the guest's root directory: specify a subdirectory"),
    "tar": (Code.FAILED_PRECONDITION, "cannot be copied: tar is not installed in the guest"),
}


def _check(link: Link, path: str, said: shell.Said) -> None:
    """Raise the error that a script reported, if any."""
    if said.status == 0:
        return
    if said.word == "file":
        raise no_directory(path, link.name)
    code, problem = _WORDS.get(
        said.word, (Code.FAILED_PRECONDITION, f"cannot be copied: {shell.why(said)}")
    )
    if said.word == "clash":
        clashing_path = told(said.output.removeprefix("clash"))
        problem = (
            f"was not changed: {clashing_path} is a directory on one side of the copy but not on "
            "the other"
        )
    raise BlixardError(code, f"{path} in VM {link.name} {problem}", field="directory")
