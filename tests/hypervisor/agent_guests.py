"""Guests with an agent to run the agent's contract on: one that is faked, and a real one."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import uuid
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from blixard.hypervisor.contract.agent import GuestCommand, GuestExit, GuestFile
from blixard.hypervisor.contract.backend import (
    Accelerator,
    Backend,
    Domain,
    Nic,
    Observation,
    Overlay,
    Seed,
)
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.fake import FakeBackend
from tests.hypervisor.hosts import LIBVIRT_URI, Watcher, guest_directory, remove_guest_directory

ROOT = Path(__file__).parents[2]
IMAGE = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
BOOT_SECONDS = 240


@dataclass
class Place:
    """A backend with one guest that runs and has an agent."""

    backend: Backend
    uuid: str
    name: str
    real: bool

    async def run(self, *argv: str, **more: Any) -> Ended:
        """Run a command to its end."""
        ended = Ended()
        command = GuestCommand(argv=argv, **more)
        async for output in self.backend.run_in_guest(self.uuid, command):
            assert ended.exit is None, "the end is the last"
            if isinstance(output, GuestExit):
                ended.exit = output
            else:
                ended.stdout += output.stdout
                ended.stderr += output.stderr
        assert ended.exit is not None
        return ended

    async def write(self, path: str, content: bytes, mode: int = 0o644) -> GuestFile:
        return await self.backend.write_to_guest(self.uuid, path, mode, pieces(content))

    async def read(self, path: str) -> tuple[GuestFile, bytes, GuestFile]:
        """What the file is, its bytes, and what it was."""
        parts = [part async for part in self.backend.read_from_guest(self.uuid, path)]
        first, last = parts[0], parts[-1]
        assert isinstance(first, GuestFile)
        assert isinstance(last, GuestFile)
        return first, b"".join(part for part in parts if isinstance(part, bytes)), last


@dataclass
class Ended:
    """What a command printed, and how it ended."""

    stdout: bytes = b""
    stderr: bytes = b""
    exit: GuestExit | None = None

    @property
    def code(self) -> int:
        assert self.exit is not None
        return self.exit.exit_code


async def pieces(content: bytes, size: int = 100_000) -> AsyncIterator[bytes]:
    for at in range(0, len(content), size):
        yield content[at : at + size]


@asynccontextmanager
async def fake_place(root: Path) -> AsyncIterator[Place]:
    backend = FakeBackend(root / "fake")
    await backend.open()
    base = root / "base.img"
    base.write_bytes(bytes(512))
    domain = guest_domain(root, base, "raw", 512)
    await backend.define(domain)
    await backend.start(domain.uuid)
    yield Place(backend, domain.uuid, domain.name, real=False)
    await backend.close()


def guest_domain(
    root: Path, base: Path, base_format: str, size: int, user_data: str = ""
) -> Domain:
    key = str(uuid.uuid4())
    directory = root / key
    seed = Seed(
        path=str(directory / "seed.iso"), hostname="guest", instance_id=key, user_data=user_data
    )
    return Domain(
        uuid=key,
        name=f"bxagent-{key[:8]}",
        vcpus=1,
        memory_mib=160,
        overlay=Overlay(
            path=str(directory / "root.qcow2"),
            base_path=str(base),
            base_format=base_format,
            size_bytes=size,
        ),
        seed=seed if user_data else None,
        nics=(Nic(mac="52:54:00:bb:00:02"),),
        console_log=str(directory / "console.log"),
        directory=str(directory),
        revision=1,
    )


class RealGuest:
    """The demo's guest on libvirt, booted once; a backend for each test comes and goes."""

    def __init__(self, user_data: str = "") -> None:
        subprocess.run([ROOT / "scripts/guest-image", IMAGE], check=True, capture_output=True)
        self.root = guest_directory()
        base = self.root / "base.qcow2"
        shutil.copyfile(IMAGE, base)
        base.chmod(0o444)
        header = read_header(base)
        assert header is not None
        size = -(-header.size_bytes // 512) * 512
        self.domain = guest_domain(self.root, base, "qcow2", size, user_data)

    def make_backend(self) -> Backend:
        from blixard.hypervisor.libvirt.backend import LibvirtBackend

        return LibvirtBackend(Accelerator.TCG, owner=self.root.name, uri=LIBVIRT_URI)

    @asynccontextmanager
    async def place(self) -> AsyncIterator[Place]:
        backend = self.make_backend()
        await backend.open()
        try:
            yield Place(backend, self.domain.uuid, self.domain.name, real=True)
        finally:
            await backend.close()

    async def boot(self) -> None:
        async with self.place() as place:
            await place.backend.define(self.domain)
            await place.backend.start(place.uuid)
            await seen(place, lambda found: found is not None and found.agent_connected)

    async def remove(self) -> None:
        async with self.place() as place:
            await place.backend.undefine(place.uuid, self.domain.directory)
        remove_guest_directory(self.root)


async def seen(place: Place, wanted: Callable[[Observation | None], bool]) -> Observation:
    """The first observation that is wanted, now or after an event about the guest."""
    watcher = Watcher(place.backend)
    following = asyncio.get_running_loop().create_task(watcher.run())
    try:
        async with asyncio.timeout(BOOT_SECONDS):
            found = await watcher.until(place.uuid, wanted)
    finally:
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
    assert found is not None
    return found
