"""Backend contract: copying directories into and out of a guest."""

from __future__ import annotations

import io
import posixpath
import tarfile

import pytest

from blixard.model.errors import BlixardError, Code
from tests.hypervisor.agent_guests import AgentGuest, RealGuest, chunked
from tests.hypervisor.contract.test_agent import guest, real_guest

__all__ = ["guest", "real_guest"]

FIRST = {"a b": b"one", ".hidden/é": b"two", "sub/-deep/" + "n" * 120: bytes(200_000)}


@pytest.fixture(
    params=["fake", pytest.param("libvirt", marks=[pytest.mark.libvirt, pytest.mark.long])]
)
def real(request: pytest.FixtureRequest) -> RealGuest | None:
    return None if request.param == "fake" else request.getfixturevalue("real_guest")


async def write(guest: AgentGuest, path: str, files: dict[str, bytes]) -> None:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for name in sorted({posixpath.dirname(name) for name in files} - {""}):
            member = tarfile.TarInfo(name)
            member.type, member.mode = tarfile.DIRTYPE, 0o755
            tar.addfile(member)
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o640
            tar.addfile(member, io.BytesIO(content))
    written = await guest.backend.write_directory(guest.uuid, path, chunked(archive.getvalue()))
    assert (written.size_bytes, written.verified) == (len(archive.getvalue()), True)


async def read(guest: AgentGuest, path: str) -> dict[str, bytes]:
    parts = [part async for part in guest.backend.read_directory(guest.uuid, path)]
    archive = io.BytesIO(b"".join(part for part in parts if isinstance(part, bytes)))
    with tarfile.open(fileobj=archive) as tar:
        found = {member.name: tar.extractfile(member) for member in tar if member.isreg()}
        return {posixpath.normpath(name): file.read() for name, file in found.items() if file}


async def test_directory_is_created_and_then_merged(guest: AgentGuest) -> None:
    await write(guest, "/tmp/site", FIRST)
    assert await read(guest, "/tmp/site") == FIRST
    assert (await guest.read("/tmp/site/a b"))[0].mode == 0o640
    second = {"a b": b"new", ".hidden/more": b"three"}
    await write(guest, "/tmp/site", second)
    assert await read(guest, "/tmp/site") == FIRST | second
    assert not [name for name in await read(guest, "/tmp") if "blixard" in name]


async def test_refused_copy_changes_nothing(guest: AgentGuest) -> None:
    await write(guest, "/tmp/kept", FIRST)
    backend, uuid = guest.backend, guest.uuid
    for call, code, expected in (
        (write(guest, "/tmp/kept", {"0": b"", "a b/x": b""}), Code.FAILED_PRECONDITION, "one side"),
        (
            write(guest, "/tmp/kept", {"0": b"", ".hidden": b""}),
            Code.FAILED_PRECONDITION,
            "one side",
        ),
        (
            backend.write_directory(uuid, "/tmp/kept", chunked(b"x" * 999)),
            Code.FAILED_PRECONDITION,
            "cannot",
        ),
        (write(guest, "/tmp/kept/a b", FIRST), Code.INVALID_ARGUMENT, "not a directory"),
        (write(guest, "/tmp/no/where", FIRST), Code.FAILED_PRECONDITION, "does not exist"),
        (read(guest, "/tmp/kept/a b"), Code.INVALID_ARGUMENT, "not a directory"),
        (read(guest, "/tmp/none"), Code.NOT_FOUND, "does not exist"),
    ):
        with pytest.raises(BlixardError, match=expected) as caught:
            await call
        assert (caught.value.code, caught.value.field) == (code, "directory")
    assert await read(guest, "/tmp/kept") == FIRST
