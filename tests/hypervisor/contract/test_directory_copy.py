"""What every backend promises of directories that go into a guest and come out of one."""

from __future__ import annotations

import io
import posixpath
import tarfile

import pytest

from blixard.model.errors import BlixardError, Code
from tests.hypervisor.agent_guests import Place, RealGuest, pieces
from tests.hypervisor.contract.test_agent import place, real_guest

__all__ = ["place", "real_guest"]

FIRST = {"a b": b"one", ".hidden/é": b"two", "sub/-deep/" + "n" * 120: bytes(200_000)}


@pytest.fixture(
    params=["fake", pytest.param("libvirt", marks=[pytest.mark.libvirt, pytest.mark.long])]
)
def real(request: pytest.FixtureRequest) -> RealGuest | None:
    return None if request.param == "fake" else request.getfixturevalue("real_guest")


async def write(place: Place, path: str, files: dict[str, bytes]) -> None:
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
    told = await place.backend.write_directory(place.uuid, path, pieces(archive.getvalue()))
    assert (told.size_bytes, told.verified) == (len(archive.getvalue()), True)


async def read(place: Place, path: str) -> dict[str, bytes]:
    parts = [part async for part in place.backend.read_directory(place.uuid, path)]
    archive = io.BytesIO(b"".join(part for part in parts if isinstance(part, bytes)))
    with tarfile.open(fileobj=archive) as tar:
        found = {member.name: tar.extractfile(member) for member in tar if member.isreg()}
        return {posixpath.normpath(name): file.read() for name, file in found.items() if file}


async def test_a_directory_is_made_and_then_merged(place: Place) -> None:
    await write(place, "/tmp/site", FIRST)
    assert await read(place, "/tmp/site") == FIRST
    assert (await place.read("/tmp/site/a b"))[0].mode == 0o640
    second = {"a b": b"new", ".hidden/more": b"three"}
    await write(place, "/tmp/site", second)
    assert await read(place, "/tmp/site") == FIRST | second
    assert not [name for name in await read(place, "/tmp") if "blixard" in name]


async def test_what_cannot_be_done_changes_nothing(place: Place) -> None:
    await write(place, "/tmp/kept", FIRST)
    backend, uuid = place.backend, place.uuid
    for call, code, says in (
        (write(place, "/tmp/kept", {"0": b"", "a b/x": b""}), Code.FAILED_PRECONDITION, "one side"),
        (
            write(place, "/tmp/kept", {"0": b"", ".hidden": b""}),
            Code.FAILED_PRECONDITION,
            "one side",
        ),
        (
            backend.write_directory(uuid, "/tmp/kept", pieces(b"x" * 999)),
            Code.FAILED_PRECONDITION,
            "cannot",
        ),
        (write(place, "/tmp/kept/a b", FIRST), Code.INVALID_ARGUMENT, "not a directory"),
        (write(place, "/tmp/no/where", FIRST), Code.FAILED_PRECONDITION, "does not exist"),
        (read(place, "/tmp/kept/a b"), Code.INVALID_ARGUMENT, "not a directory"),
        (read(place, "/tmp/none"), Code.NOT_FOUND, "does not exist"),
    ):
        with pytest.raises(BlixardError, match=says) as caught:
            await call
        assert (caught.value.code, caught.value.field) == (code, "directory")
    assert await read(place, "/tmp/kept") == FIRST
