"""A fake and a real guest with a guest agent, for the agent contract tests."""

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
class AgentGuest:
    """A backend with one running guest that has a guest agent."""

    backend: Backend
    uuid: str
    name: str
    real: bool

    async def run(self, *argv: str, **options: Any) -> CommandResult:
        """Run a command and collect its output and exit status."""
        result = CommandResult()
        command = GuestCommand(argv=argv, **options)
        async for output in self.backend.run_in_guest(self.uuid, command):
            assert result.exit is None, "the exit status is the last item"
            if isinstance(output, GuestExit):
                result.exit = output
            else:
                result.stdout += output.stdout
                result.stderr += output.stderr
        assert result.exit is not None
        return result

    async def write(self, path: str, content: bytes, mode: int = 0o644) -> GuestFile:
        return await self.backend.write_to_guest(self.uuid, path, mode, chunked(content))

    async def read(self, path: str) -> tuple[GuestFile, bytes, GuestFile]:
        """Return the file's metadata before the read, its content, and its metadata afterwards."""
        parts = [part async for part in self.backend.read_from_guest(self.uuid, path)]
        first, last = parts[0], parts[-1]
        assert isinstance(first, GuestFile)
        assert isinstance(last, GuestFile)
        return first, b"".join(part for part in parts if isinstance(part, bytes)), last


@dataclass
class CommandResult:
    """The output and exit status of a command."""

    stdout: bytes = b""
    stderr: bytes = b""
    exit: GuestExit | None = None

    @property
    def code(self) -> int:
        assert self.exit is not None
        return self.exit.exit_code


async def chunked(content: bytes, size: int = 100_000) -> AsyncIterator[bytes]:
    for at in range(0, len(content), size):
        yield content[at : at + size]


@asynccontextmanager
async def fake_guest(root: Path) -> AsyncIterator[AgentGuest]:
    backend = FakeBackend(root / "fake")
    await backend.open()
    base = root / "base.img"
    base.write_bytes(bytes(512))
    domain = guest_domain(root, base, "raw", 512)
    await backend.define(domain)
    await backend.start(domain.uuid)
    yield AgentGuest(backend, domain.uuid, domain.name, real=False)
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
    """The demo guest on libvirt. It boots once, and each test opens its own backend for it."""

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
    async def connect(self) -> AsyncIterator[AgentGuest]:
        backend = self.make_backend()
        await backend.open()
        try:
            yield AgentGuest(backend, self.domain.uuid, self.domain.name, real=True)
        finally:
            await backend.close()

    async def boot(self) -> None:
        async with self.connect() as guest:
            await guest.backend.define(self.domain)
            await guest.backend.start(guest.uuid)
            await wait_for_observation(
                guest, lambda observation: observation is not None and observation.agent_connected
            )

    async def remove(self) -> None:
        async with self.connect() as guest:
            await guest.backend.undefine(guest.uuid, self.domain.directory)
        remove_guest_directory(self.root)


async def wait_for_observation(
    guest: AgentGuest, predicate: Callable[[Observation | None], bool]
) -> Observation:
    """Wait until an observation of the guest satisfies `predicate`, and return it."""
    watcher = Watcher(guest.backend)
    watch_task = asyncio.get_running_loop().create_task(watcher.run())
    try:
        async with asyncio.timeout(BOOT_SECONDS):
            observation = await watcher.until(guest.uuid, predicate)
    finally:
        watch_task.cancel()
        await asyncio.gather(watch_task, return_exceptions=True)
    assert observation is not None
    return observation
