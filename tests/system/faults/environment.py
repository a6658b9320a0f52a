"""A real daemon to do harm to, and what must be as it was afterwards."""

from __future__ import annotations

import http.client
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from blixard.client.blocking import Client
from blixard.client.retry import NEVER
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from blixard.model.vm import Power, Vm, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory

PATIENCE_SECONDS = 180.0
MIB = 2**20
LIBVIRT_URI = "qemu:///system"
# Connections that the client keeps open, threads' event descriptors: what a daemon may hold more.
SPARE_DESCRIPTORS = 4


class Harm(AssertionError):
    """A fault was answered wrongly, or something is not as it was."""


class Unable(Exception):
    """This host lacks what the fault needs."""


def require(holds: bool, otherwise: str) -> None:
    """:raises Harm: where it does not hold."""
    if not holds:
        raise Harm(otherwise)


@dataclass(frozen=True)
class Standing:
    """Everything that a refused call must leave alone."""

    images: tuple[str, ...]
    vms: tuple[str, ...]
    image_files: tuple[str, ...]
    vm_files: tuple[str, ...]
    domains: tuple[str, ...]


class Place:
    """A serving daemon, a client of it, and the look around after a fault."""

    def __init__(self, root: Path, daemon: DaemonProcess, *, uri: str = "") -> None:
        self.root = root
        self.daemon = daemon
        self.uri = uri
        self.client = Client(daemon.endpoint, retry=NEVER, timeout=PATIENCE_SECONDS)

    def close(self) -> None:
        """End the daemon and remove its guests."""
        self.client.close()
        self.daemon.close()  # first: while it runs it makes again what it misses
        for uuid in self._domains():
            self.virsh("destroy", uuid, check=False)
            self.virsh("undefine", uuid, "--snapshots-metadata")

    def image(self, name: str = "disk", data: bytes = b"\x55" * MIB) -> Image:
        """Store an image, version 1."""
        source = self.root / f"{name}.raw"
        source.write_bytes(data)
        image = self.client.upload_image(source, name, "1").image
        assert image is not None
        return image

    def vm(self, name: str = "web", image: str = "disk:1", *, start: bool = False) -> Vm:
        """Create a VM and wait until it is there, and runs where it should."""
        power, state = (
            (Power.RUNNING, WaitCondition.RUNNING)
            if start
            else (Power.STOPPED, WaitCondition.DEFINED)
        )
        spec = VmSpec(name=name, image=image, memory_mib=32)
        self.client.create_vm(spec, power=power)
        found = self.client.wait_vm(name, [state], timeout_seconds=PATIENCE_SECONDS).vm
        assert found is not None
        return found

    def refused(
        self, call: Callable[[], object], code: Code, *says: str, field: str | None = None
    ) -> str:
        """Make a call that must be refused; the answer in words."""
        try:
            answer = call()
        except BlixardError as error:
            wanted = code.value if field is None else f"{code.value} of {field}"
            got = error.code.value if field is None else f"{error.code.value} of {error.field}"
            require(got == wanted, f"wanted {wanted}, got {got}: {error}")
            for part in says:
                require(part in str(error), f"{error} does not say {part!r}")
            require(len(str(error)) < 1000, f"an error of {len(str(error))} characters")
            require("Traceback" not in str(error), str(error))
            return f"{error.code.value}: {error}"
        raise Harm(f"accepted with {answer!r:.200}, wanted {code.value}")

    def ask(
        self,
        target: str,
        body: bytes,
        headers: Mapping[str, str] | None = None,
        verb: str = "POST",
    ) -> tuple[int, Any]:
        """An HTTP request as it is: the status and the JSON answered."""
        connection = http.client.HTTPConnection("localhost", timeout=PATIENCE_SECONDS)
        connection.sock = self.connect()
        try:
            connection.request(verb, target, body, dict(headers or {}))
            reply = connection.getresponse()
            return reply.status, json.loads(reply.read() or b"null")
        finally:
            connection.close()

    def connect(self) -> socket.socket:
        """A connection to the HTTP socket."""
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(PATIENCE_SECONDS)
        connection.connect(str(self.daemon.run_dir / "api.sock"))
        return connection

    def standing(self) -> Standing:
        """What is in the state, in the store, in the VMs' directory and in libvirt now."""
        data = self.daemon.data_dir
        return Standing(
            images=tuple(f"{one.name}:{one.version}" for one in self.client.images()),
            vms=tuple(sorted(vm.spec.name for vm in self.client.list_vms())),
            image_files=_files(data / "images"),
            vm_files=tuple(name for name in _files(data / "vms") if _is_whole(name)),
            domains=self._domains(),
        )

    def descriptors(self) -> int:
        """How many files and sockets the daemon has open."""
        return len(os.listdir(f"/proc/{self.daemon.pid}/fd"))

    def virsh(self, *words: str, check: bool = True) -> str:
        """What virsh prints."""
        command = ["virsh", "-q", "-c", self.uri or LIBVIRT_URI, *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        require(not check or done.returncode == 0, f"{' '.join(command)}: {done.stderr}")
        return done.stdout

    @contextmanager
    def unharmed(self) -> Iterator[None]:
        """After the block everything is as before it, and the daemon goes on."""
        pid, before, descriptors = self.daemon.pid, self.standing(), self.descriptors()
        yield
        require(self.daemon.process().poll() is None, f"the daemon ended:\n{self.daemon.log}")
        require(self.daemon.pid == pid, "the daemon is another process")
        require(self.client.health().healthy, "the daemon does not call itself healthy")
        until(lambda: self.standing() == before, lambda: f"{before} became {self.standing()}")
        until(
            lambda: self.descriptors() <= descriptors + SPARE_DESCRIPTORS,
            lambda: f"{descriptors} open descriptors became {self.descriptors()}",
        )
        for line in self.daemon.events:
            require(line["event"] != "request failed", f"a defect in the daemon: {line}")

    def _domains(self) -> tuple[str, ...]:
        """The uuids of the domains whose files lie below the daemon's directory."""
        if not self.uri:
            return ()
        uuids = self.virsh("list", "--all", "--uuid").split()
        ours = str(self.daemon.data_dir)
        return tuple(
            sorted(uuid for uuid in uuids if ours in self.virsh("dumpxml", uuid, check=False))
        )


@contextmanager
def place(
    *,
    libvirt: str = "",
    settings: Mapping[str, str | None] | None = None,
    prelude: str = "",
    mounts: Mapping[str, str] | None = None,
) -> Iterator[Place]:
    """A place of its own, removed afterwards.

    :param libvirt: the URI of the libvirtd to use; empty: the fake backend.
    :param mounts: by path below the root, the options of a tmpfs to mount there.
    """
    backend = {"vm.backend": "fake"}
    if libvirt:
        backend = {"vm.backend": "libvirt", "vm.libvirt_uri": libvirt, "vm.accelerator": "tcg"}
    with scratch_directory() as root, mounted(root, mounts or {}):
        imports = root / "imports"
        imports.mkdir()
        daemon = DaemonProcess(
            root,
            name="flt-" + root.name.encode().hex()[-12:],  # owns its domains: nobody else's name
            settings={"images.import_dirs": str(imports), **backend, **(settings or {})},
            prelude=prelude,
        )
        made = None
        try:
            daemon.start()
            made = Place(root, daemon, uri=libvirt)
            yield made
        finally:
            daemon.close() if made is None else made.close()


@contextmanager
def mounted(root: Path, mounts: Mapping[str, str]) -> Iterator[None]:
    """Small file systems below a directory. Needs root."""
    done: list[Path] = []
    try:
        for name, options in mounts.items():
            path = root / name
            path.mkdir(parents=True)
            path.parent.chmod(0o711)
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], check=True)
            done.append(path)
        yield
    finally:
        for path in reversed(done):
            subprocess.run(["umount", path], check=True)


def until(holds: Callable[[], bool], otherwise: Callable[[], str]) -> None:
    """Wait until something holds that nothing announces. :raises Harm: where it never does."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        require(time.monotonic() < deadline, otherwise())
        time.sleep(0.05)


def libvirt_answers() -> bool:
    """Whether this host's libvirtd can be used."""
    command = ["virsh", "-c", LIBVIRT_URI, "version"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def _files(root: Path) -> tuple[str, ...]:
    found = sorted(str(path.relative_to(root)) for path in root.rglob("*") if path.is_file())
    return tuple(found)


def _is_whole(name: str) -> bool:
    """A console's log comes and grows with the guest."""
    return not name.endswith("console.log")
