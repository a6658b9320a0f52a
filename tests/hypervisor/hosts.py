"""Hosts for the backend contract tests: one with the fake backend, one with the real libvirtd."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
import subprocess
import tempfile
import uuid
import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from blixard.hypervisor.contract.backend import (
    Accelerator,
    Backend,
    Disk,
    Domain,
    Event,
    Nic,
    Observation,
    Overlay,
    Seed,
)
from blixard.hypervisor.fake import FakeBackend
from blixard.hypervisor.fake.store import FakeStore
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.hardware import NEWEST_REVISION
from tests.support.network.dhcp import lease, veth_pair

LIBVIRT_URI = "qemu:///system"
TIMEOUT_SECONDS = 180
BASE_BYTES = 4 << 20
READY = b"ready"
DATA_OFFSET = 1 << 20


def boot_sector(*, heeds_power_button: bool) -> bytes:
    """Build a 512-byte guest that prints "ready" on the first serial port and echoes its input.

    With `heeds_power_button`, the guest handles the power button like an operating system: PM1a
    event block at 0x600 (where SeaBIOS puts it), enable bit 8, status bit 8, and SLP_EN with S5's
    type 0 to power off. Such a guest also releases devices that are being unplugged.
    """
    code = bytearray(b"\xfb")  # sti: the timer interrupt ends each hlt
    for character in READY:
        code += bytes((0xBA, 0xF8, 0x03, 0xB0, character, 0xEE))  # out 0x3f8, character
    code += b"\xba\x02\x06\xb8\x00\x01\xef"  # out 0x602, 0x0100
    loop = len(code)
    code += b"\xf4"  # hlt
    poll = len(code)
    code += b"\xba\xfd\x03\xec\xa8\x01"  # in al, 0x3fd (line status); test al, 1 (data ready)
    code += b"\x74\x07"  # jz past the echo
    code += b"\xba\xf8\x03\xec\xee"  # in al, 0x3f8; out 0x3f8, al
    code += bytes((0xEB, (poll - len(code) - 2) & 0xFF))  # jmp poll
    if heeds_power_button:
        code += _eject_devices_code()
        code += b"\xba\x00\x06\xed"  # in ax, 0x600
        code += b"\xf6\xc4\x01"  # test ah, 1
        code += bytes((0x74, (loop - len(code) - 2) & 0xFF))  # jz loop
        code += b"\xba\x04\x06\xb8\x00\x20\xef"  # out 0x604, 0x2000
    code += bytes((0xEB, (loop - len(code) - 2) & 0xFF))  # jmp loop
    return bytes(code).ljust(510, b"\0") + b"\x55\xaa"


def _eject_devices_code() -> bytes:
    """Build code that ejects each device being unplugged, like an operating system's ACPI method.

    The q35 machine has its PCI hotplug registers at 0xcc0 (see docs/specs/acpi_pci_hotplug in
    QEMU): select a bus at 0x10, read the slots to release at 4, and eject them at 8.
    """
    code = bytearray(b"\x66\x31\xdb")  # xor ebx, ebx
    loop = len(code)
    code += b"\xba\xd0\x0c\x66\x89\xd8\x66\xef"  # out 0xcd0, ebx
    code += b"\xba\xc4\x0c\x66\xed\x66\x85\xc0"  # in eax, 0xcc4; test eax, eax
    code += b"\x74\x05\xba\xc8\x0c\x66\xef"  # jz over: out 0xcc8, eax
    code += b"\x43\x80\xfb\x40"  # inc bx; cmp bl, 64
    code += bytes((0x75, (loop - len(code) - 2) & 0xFF))  # jne loop
    return bytes(code)


def writing_boot_sector() -> bytes:
    """Build a guest that endlessly writes one sector per 64 KiB of its disk, using BIOS int 13h."""
    packet = 0x7C00 + 0x40
    code = bytearray(b"\xfb\xbe" + packet.to_bytes(2, "little"))  # sti; mov si, packet
    loop = len(code)
    code += b"\xb8\x00\x43\xcd\x13"  # extended write of the packet at ds:si
    code += b"\x81\x06" + (packet + 8).to_bytes(2, "little") + b"\x80\x00"  # add [lba], 128
    code += bytes((0xEB, (loop - len(code) - 2) & 0xFF))  # jmp loop
    code = code.ljust(0x40, b"\0")
    code += b"\x10\x00\x01\x00" + b"\x00\x7c\x00\x00" + (128).to_bytes(8, "little")
    return bytes(code).ljust(510, b"\0") + b"\x55\xaa"


class Host(ABC):
    """A backend, plus ways to inspect and change its guests without going through it."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.owner = root.name  # other test runs may share this libvirtd
        number = zlib.crc32(root.name.encode())
        self.networks = NetworkTable(
            bridges={"bridged": f"bxb{number:08x}", "unbuilt": f"bxu{number:08x}"},
            nat_name=f"bxn{number:08x}",
            nat_subnet=f"10.217.{number % 256}.0/24",
        )
        self.bases = {}
        for obeys_shutdown in (True, False):
            base = root / f"base-{obeys_shutdown}.img"
            base.write_bytes(
                boot_sector(heeds_power_button=obeys_shutdown).ljust(BASE_BYTES, b"\0")
            )
            base.chmod(0o444)
            self.bases[obeys_shutdown] = base
        self.backend = self.make_backend()
        self._domains: dict[str, Domain] = {}

    @abstractmethod
    def make_backend(self) -> Backend: ...

    @abstractmethod
    async def crash(self, uuid: str) -> None:
        """Kill the guest's process with SIGKILL."""

    @abstractmethod
    async def force_off(self, uuid: str) -> None:
        """Force the guest off outside the backend."""

    @abstractmethod
    async def live_nics(self, domain: Domain) -> dict[str, str]:
        """Return the network of each NIC of the running guest, by MAC address."""

    @abstractmethod
    async def request_lease(self, domain: Domain, mac: str) -> None:
        """Request a lease as the guest's DHCP client would."""

    @abstractmethod
    async def reserved_addresses(self) -> dict[str, str]:
        """Return the addresses reserved on ``nat``, by MAC address."""

    @abstractmethod
    async def wait_booted(self, domain: Domain, times: int = 1) -> None:
        """Wait until the guest has booted `times` times and can handle its power button."""

    @abstractmethod
    def write_disk(self, domain: Domain, data: bytes) -> None:
        """Change the root disk's content while the guest is off."""

    @abstractmethod
    def read_disk(self, domain: Domain, count: int) -> bytes:
        """Return the data that write_disk() last wrote. The guest must be stopped."""

    @abstractmethod
    async def live_disks(self, domain: Domain) -> list[str]:
        """The paths of the volumes that the running guest has."""

    @abstractmethod
    async def live_cdrom(self, domain: Domain) -> str:
        """The path of the image in the running guest's CD-ROM drive."""

    @abstractmethod
    async def live_size(self, domain: Domain, disk: Disk) -> int:
        """Return the size of a volume as the running guest sees it."""

    def domain(self, *, obeys_shutdown: bool = True, seed: bool = True, **changes: Any) -> Domain:
        """Return a new domain for this host. With `obeys_shutdown`, the guest handles its power
        button.
        """
        key = changes.pop("uuid", str(uuid.uuid4()))
        directory = self.root / key
        values: dict[str, Any] = {
            "uuid": key,
            "name": f"bxtest-{key[:8]}",
            "vcpus": 1,
            "memory_mib": 32,
            "overlay": Overlay(
                path=str(directory / "root.qcow2"),
                base_path=str(self.bases[obeys_shutdown]),
                base_format="raw",
                size_bytes=2 * BASE_BYTES,
                has_subclusters=True,
            ),
            "seed": Seed(
                path=str(directory / "seed.iso"),
                hostname="guest",
                instance_id=key,
                user_data="#cloud-config\n",
            )
            if seed
            else None,
            "nics": (Nic(mac="52:54:00:bb:00:01"),),
            "console_log": str(directory / "console.log"),
            "directory": str(directory),
            "revision": 1,
            "hardware_revision": NEWEST_REVISION,
        }
        domain = Domain(**(values | changes))
        self._domains[key] = domain
        return domain

    async def reopen(self) -> None:
        """Replace the backend object, as a daemon restart does."""
        await self.backend.close()
        self.backend = self.make_backend()
        await self.backend.open()

    async def clean_up(self) -> None:
        for domain in self._domains.values():
            await self.backend.undefine(domain.uuid, domain.directory)
        await self.backend.close()


class FakeHost(Host):
    backend: FakeBackend

    def make_backend(self) -> FakeBackend:
        backend = FakeBackend(self.root / "fake", networks=self.networks)
        backend.faults.has_bridge = lambda name: name == self.networks.bridges["bridged"]
        backend.faults.ignores_power_button = lambda uuid: (
            self._domains[uuid].overlay.base_path == str(self.bases[False])
        )
        backend.faults.ignores_balloon = lambda uuid: True  # a boot sector has no balloon driver
        backend.faults.keeps_disks = lambda uuid: True
        return backend

    async def live_disks(self, domain: Domain) -> list[str]:
        return [disk.path for disk in self._booted(domain).disks]

    async def live_cdrom(self, domain: Domain) -> str:
        cdrom = self._booted(domain).cdrom
        return "" if cdrom is None else cdrom.path

    async def live_size(self, domain: Domain, disk: Disk) -> int:
        assert disk in self._booted(domain).disks
        size = await self.backend.volume_bytes(disk.path)
        assert size is not None
        return size

    def _booted(self, domain: Domain) -> Domain:
        booted = self.backend._records[domain.uuid].booted
        assert booted is not None
        return booted

    async def crash(self, uuid: str) -> None:
        await self.backend.crash(uuid)

    async def force_off(self, uuid: str) -> None:
        await self.backend.force_off_externally(uuid)

    async def live_nics(self, domain: Domain) -> dict[str, str]:
        record = FakeStore(self.root / "fake").load()[domain.uuid]
        assert record.booted is not None
        return {nic.mac: nic.network for nic in record.booted.nics}

    async def request_lease(self, domain: Domain, mac: str) -> None:
        assert mac in await self.live_nics(domain)

    async def reserved_addresses(self) -> dict[str, str]:
        records = FakeStore(self.root / "fake").load().values()
        nics = [nic for record in records for nic in record.domain.nics if nic.network == "nat"]
        return {nic.mac: nic.address for nic in nics if nic.address}

    async def wait_booted(self, domain: Domain, times: int = 1) -> None:
        assert Path(domain.console_log).read_text().count("booted") == times

    def write_disk(self, domain: Domain, data: bytes) -> None:
        overlay = Path(domain.overlay.path)
        first, *_ = overlay.read_bytes().split(b"\n")
        overlay.write_bytes(first + b"\n" + data)

    def read_disk(self, domain: Domain, count: int) -> bytes:
        return Path(domain.overlay.path).read_bytes().split(b"\n")[1][:count]


class LibvirtHost(Host):
    libvirt_directory = Path("/var/lib/libvirt")
    scratch_directory: Path | None = None
    uri = LIBVIRT_URI

    def make_backend(self) -> Backend:
        from blixard.hypervisor.libvirt.backend import LibvirtBackend

        return LibvirtBackend(
            Accelerator.TCG,
            owner=self.owner,
            uri=self.uri,
            networks=self.networks,
            directory=self.libvirt_directory,
            scratch_directory=self.scratch_directory,
        )

    async def live_disks(self, domain: Domain) -> list[str]:
        rows = await self._rows(domain)
        return [path for target, path in rows if target not in {"vda", "vdb", "sda"}]

    async def live_cdrom(self, domain: Domain) -> str:
        return next(path for target, path in await self._rows(domain) if target == "sda")

    async def live_size(self, domain: Domain, disk: Disk) -> int:
        """Return the size that QEMU reports, which is what the guest sees."""
        (node,) = (target for target, path in await self._rows(domain) if path == disk.path)
        info = await asyncio.to_thread(self.virsh, "domblkinfo", domain.uuid, node)
        return next(int(line.split()[1]) for line in info.splitlines() if "Capacity" in line)

    async def _rows(self, domain: Domain) -> list[tuple[str, str]]:
        """(target, path) of each disk of the running guest."""
        listed = await asyncio.to_thread(self.virsh, "domblklist", domain.uuid)
        rows = (line.split() for line in listed.splitlines() if line.strip())
        return [(target, "" if path == "-" else path) for target, path in rows]

    async def crash(self, uuid: str) -> None:
        observed = await self.backend.observe(uuid)
        assert observed is not None
        assert observed.pid is not None
        os.kill(observed.pid, signal.SIGKILL)

    async def force_off(self, uuid: str) -> None:
        await asyncio.to_thread(self.virsh, "destroy", uuid)

    async def live_nics(self, domain: Domain) -> dict[str, str]:
        root = ElementTree.fromstring(await asyncio.to_thread(self.virsh, "dumpxml", domain.uuid))
        sources = {self.networks.nat_name: "nat", "": "user"}
        sources |= {bridge: name for name, bridge in self.networks.bridges.items()}
        found = {}
        for interface in root.iterfind("devices/interface"):
            source, mac = interface.find("source"), interface.find("mac")
            assert mac is not None
            name = "" if source is None else source.get("network") or source.get("bridge", "")
            found[mac.get("address", "")] = sources[name]
        return found

    async def request_lease(self, domain: Domain, mac: str) -> None:
        """Use a separate veth pair, because the guest has no DHCP client."""
        with veth_pair(self.networks.nat_name, f"{self.networks.nat_name}c") as interface:
            assert await asyncio.to_thread(lease, interface, mac)

    async def reserved_addresses(self) -> dict[str, str]:
        from blixard.hypervisor.libvirt.networks.dhcp import hosts_file
        from blixard.hypervisor.libvirt.xml.network import read_hosts

        return read_hosts(hosts_file(self.networks.nat_name).read_text())

    async def clean_up(self) -> None:
        await super().clean_up()
        import libvirt

        from blixard.hypervisor.libvirt.networks.dhcp import hosts_file

        hosts_file(self.networks.nat_name).unlink(missing_ok=True)
        with closing(
            libvirt.open(self.uri)
        ) as connect:  # runs after each test, and is cheaper than virsh
            for network in connect.listAllNetworks():
                if network.name() == self.networks.nat_name:
                    network.destroy()

    async def wait_booted(self, domain: Domain, times: int = 1) -> None:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while Path(domain.console_log).read_bytes().count(READY) < times:
                await asyncio.sleep(0.05)  # virtlogd sends no event, so poll

    def write_disk(self, domain: Domain, data: bytes) -> None:
        writes = (f"write -P {byte} {DATA_OFFSET + 512 * at} 512" for at, byte in enumerate(data))
        qemu_io(domain.overlay.path, *writes)

    def read_disk(self, domain: Domain, count: int) -> bytes:
        reads = (f"read -v {DATA_OFFSET + 512 * at} 1" for at in range(count))
        shown = re.findall(
            r"^[0-9a-f]+:  ([0-9a-f]{2})", qemu_io(domain.overlay.path, *reads), re.M
        )
        return bytes.fromhex("".join(shown))

    def virsh(self, *arguments: str) -> str:
        """The output of a virsh command at this host; raises CalledProcessError."""
        return virsh(*arguments, uri=self.uri)


def qemu_io(path: str, *commands: str) -> str:
    """The output of qemu-io commands on an image that no guest uses."""
    words = [word for command in commands for word in ("-c", command)]
    command = ("qemu-io", "-f", "qcow2", *words, path)
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def virsh(*arguments: str, uri: str = LIBVIRT_URI) -> str:
    """The output of a virsh command; raises CalledProcessError."""
    return subprocess.run(
        ("virsh", "-q", "-c", uri, *arguments), check=True, capture_output=True, text=True
    ).stdout


def guest_directory() -> Path:
    """Create a directory that the QEMU user can access, unlike pytest's directories."""
    root = Path(tempfile.mkdtemp(prefix="bxtest-", dir="/var/tmp"))
    root.chmod(0o711)
    return root


def remove_guest_directory(root: Path) -> None:
    shutil.rmtree(root)


class Watcher:
    """Follows a backend's events and observes the domain after each, like the reconciler."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.seen: list[Event] = []
        self._new_event = asyncio.Condition()

    async def run(self) -> None:
        async for event in self._backend.events():
            async with self._new_event:
                self.seen.append(event)
                self._new_event.notify_all()

    async def wait_for_event(self, uuid: str) -> None:
        """Wait for an event about the domain since `seen` was last cleared."""
        async with asyncio.timeout(TIMEOUT_SECONDS), self._new_event:
            await self._new_event.wait_for(lambda: any(event.uuid == uuid for event in self.seen))

    async def until(
        self, uuid: str, predicate: Callable[[Observation | None], bool]
    ) -> Observation | None:
        """Wait until an observation of the domain satisfies `predicate`, and return it."""
        position = 0

        def has_new_event() -> bool:
            return any(event.uuid == uuid for event in self.seen[position:])

        async with asyncio.timeout(TIMEOUT_SECONDS):
            while True:
                observed = await self._backend.observe(uuid)
                if predicate(observed):
                    return observed
                async with self._new_event:
                    await self._new_event.wait_for(has_new_event)
                    position = len(self.seen)
