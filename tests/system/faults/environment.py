"""A real daemon for fault injection, and checks that a fault has left it unchanged."""

from __future__ import annotations

import http.client
import json
import os
import socket
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from blixard.client.blocking import Client
from blixard.client.retry import NEVER
from blixard.hypervisor.host.layout import TRASH_PREFIX
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from blixard.model.vm import Power, Vm, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.waiting import wait_until

TIMEOUT_SECONDS = 180.0
MIB = 2**20
LIBVIRT_URI = "qemu:///system"
# Allowed growth in open descriptors, for idle client connections and threads' event descriptors.
SPARE_DESCRIPTORS = 4


class CheckFailed(AssertionError):
    """The daemon responded wrongly to a fault, or its state has changed."""


class Unable(Exception):
    """This host lacks something that the fault needs."""


def require(condition: bool, failure_message: str) -> None:
    """Raise CheckFailed unless the condition holds."""
    if not condition:
        raise CheckFailed(failure_message)


@dataclass(frozen=True)
class Inventory:
    """The resources and files that a refused call must leave unchanged."""

    images: tuple[str, ...]
    vms: tuple[str, ...]
    image_files: tuple[str, ...]
    vm_files: tuple[str, ...]
    domains: tuple[str, ...]


class Environment:
    """A running daemon with a client, and checks for use after a fault."""

    def __init__(self, root: Path, daemon: DaemonProcess, *, uri: str = "") -> None:
        self.root = root
        self.daemon = daemon
        self.uri = uri
        self.client = Client(daemon.endpoint, retry=NEVER, timeout=TIMEOUT_SECONDS)

    def close(self) -> None:
        """Stop the daemon and remove its guests."""
        self.client.close()
        self.daemon.close()  # first, because a running daemon defines missing domains again
        for uuid in self._domains():
            self.virsh("destroy", uuid, check=False)
            self.virsh("undefine", uuid, "--snapshots-metadata")

    def image(self, name: str = "disk", data: bytes = b"\x55" * MIB) -> Image:
        """Upload an image as version 1."""
        source = self.root / f"{name}.raw"
        source.write_bytes(data)
        image = self.client.upload_image(source, name, "1").image
        assert image is not None
        return image

    def vm(self, name: str = "web", image: str = "disk:1", *, start: bool = False) -> Vm:
        """Create a VM, and wait until it is defined or, with `start`, running."""
        power, state = (
            (Power.RUNNING, WaitCondition.RUNNING)
            if start
            else (Power.STOPPED, WaitCondition.DEFINED)
        )
        spec = VmSpec(name=name, image=image, memory_mib=32)
        self.client.create_vm(spec, power=power)
        found = self.client.wait_vm(name, [state], timeout_seconds=TIMEOUT_SECONDS).vm
        assert found is not None
        return found

    def expect_error(
        self, call: Callable[[], object], code: Code, *expected_texts: str, field: str | None = None
    ) -> str:
        """Make a call that must fail, and return the error as text."""
        try:
            reply = call()
        except BlixardError as error:
            wanted = code.value if field is None else f"{code.value} of {field}"
            got = error.code.value if field is None else f"{error.code.value} of {error.field}"
            require(got == wanted, f"wanted {wanted}, got {got}: {error}")
            for part in expected_texts:
                require(part in str(error), f"{error} does not contain {part!r}")
            require(len(str(error)) < 1000, f"an error of {len(str(error))} characters")
            require("Traceback" not in str(error), str(error))
            return f"{error.code.value}: {error}"
        raise CheckFailed(f"accepted with {reply!r:.200}, wanted {code.value}")

    def http_request(
        self,
        target: str,
        body: bytes,
        headers: Mapping[str, str] | None = None,
        verb: str = "POST",
    ) -> tuple[int, Any]:
        """Send a raw HTTP request, and return the status and the decoded JSON body."""
        connection = http.client.HTTPConnection("localhost", timeout=TIMEOUT_SECONDS)
        connection.sock = self.connect()
        try:
            connection.request(verb, target, body, dict(headers or {}))
            reply = connection.getresponse()
            return reply.status, json.loads(reply.read() or b"null")
        finally:
            connection.close()

    def connect(self) -> socket.socket:
        """Connect to the daemon's HTTP socket."""
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(TIMEOUT_SECONDS)
        connection.connect(str(self.daemon.run_dir / "api.sock"))
        return connection

    def inventory(self) -> Inventory:
        """List the daemon's records, image files, VM files and libvirt domains."""
        data = self.daemon.data_dir
        return Inventory(
            images=tuple(f"{image.name}:{image.version}" for image in self.client.images()),
            vms=tuple(sorted(vm.spec.name for vm in self.client.list_vms())),
            image_files=_files(data / "images"),
            vm_files=tuple(name for name in _files(data / "vms") if _is_stable(name)),
            domains=self._domains(),
        )

    def descriptors(self) -> int:
        """Count the daemon's open files and sockets."""
        return len(os.listdir(f"/proc/{self.daemon.pid}/fd"))

    def virsh(self, *args: str, check: bool = True) -> str:
        """Run virsh and return its output."""
        command = ["virsh", "-q", "-c", self.uri or LIBVIRT_URI, *args]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        require(not check or result.returncode == 0, f"{' '.join(command)}: {result.stderr}")
        return result.stdout

    @contextmanager
    def expect_unchanged(self) -> Iterator[None]:
        """Check that the block leaves the daemon healthy and its inventory unchanged."""
        pid, before, descriptors = self.daemon.pid, self.inventory(), self.descriptors()
        yield
        require(self.daemon.process().poll() is None, f"the daemon exited:\n{self.daemon.log}")
        require(self.daemon.pid == pid, "the daemon has restarted")
        require(self.client.health().healthy, "the daemon reports that it is unhealthy")
        wait_until(
            lambda: self.inventory() == before, lambda: f"{before} became {self.inventory()}"
        )
        wait_until(
            lambda: self.descriptors() <= descriptors + SPARE_DESCRIPTORS,
            lambda: f"{descriptors} open descriptors became {self.descriptors()}",
        )
        for line in self.daemon.events:
            require(line["event"] != "request failed", f"an internal error in the daemon: {line}")

    def _domains(self) -> tuple[str, ...]:
        """Return the UUIDs of the domains whose files are in the daemon's data directory."""
        if not self.uri:
            return ()
        uuids = self.virsh("list", "--all", "--uuid").split()
        data_dir = str(self.daemon.data_dir)
        return tuple(
            sorted(uuid for uuid in uuids if data_dir in self.virsh("dumpxml", uuid, check=False))
        )


@contextmanager
def daemon_environment(
    *,
    libvirt: str = "",
    settings: Mapping[str, str | None] | None = None,
    prelude: str = "",
    mounts: Mapping[str, str] | None = None,
) -> Iterator[Environment]:
    """Start a daemon in a temporary directory, and remove both afterwards.

    :param libvirt: the URI of the libvirtd to use. Empty selects the fake backend.
    :param mounts: tmpfs options, by mount point relative to the directory.
    """
    backend = {"vm.backend": "fake"}
    if libvirt:
        backend = {"vm.backend": "libvirt", "vm.libvirt_uri": libvirt, "vm.accelerator": "tcg"}
    with scratch_directory() as root, mounted(root, mounts or {}):
        imports = root / "imports"
        imports.mkdir()
        daemon = DaemonProcess(
            root,
            # unique, because the name marks the daemon's domains
            name="flt-" + root.name.encode().hex()[-12:],
            settings={"images.import_dirs": str(imports), **backend, **(settings or {})},
            prelude=prelude,
        )
        env = None
        try:
            daemon.start()
            env = Environment(root, daemon, uri=libvirt)
            yield env
        finally:
            daemon.close() if env is None else env.close()


@contextmanager
def mounted(root: Path, mounts: Mapping[str, str]) -> Iterator[None]:
    """Mount small file systems below a directory. Needs root."""
    result: list[Path] = []
    try:
        for name, options in mounts.items():
            path = root / name
            path.mkdir(parents=True)
            path.parent.chmod(0o711)
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], check=True)
            result.append(path)
        yield
    finally:
        for path in reversed(result):
            subprocess.run(["umount", path], check=True)


def is_libvirt_available() -> bool:
    """Return whether this host's libvirtd can be used."""
    command = ["virsh", "-c", LIBVIRT_URI, "version"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def _files(root: Path) -> tuple[str, ...]:
    found = sorted(str(path.relative_to(root)) for path in root.rglob("*") if path.is_file())
    # A daemon that is killed just before an import commits moves the image to the trash.
    return tuple(name for name in found if TRASH_PREFIX not in name)


def _is_stable(name: str) -> bool:
    """Exclude console logs, which change while a guest runs."""
    return not name.endswith("console.log")
