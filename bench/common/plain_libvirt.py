"""The baseline for VM lifecycle benchmarks: libvirt-python and qemu-img, called directly."""

from __future__ import annotations

import re
import shutil
import subprocess
import uuid
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from bench.report import CannotMeasure
from blixard.hypervisor.contract.backend import Accelerator, Domain, Nic, Overlay, Seed
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.seed import build_seed
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from tests.support.programs.daemon import ROOT

URI = "qemu:///system"
OWNER = "bench-peer"
MAC = "52:54:00:00:00:01"  # a user-mode network is private to its guest


class PlainLibvirt:
    """Creates and removes VMs over one connection, from any thread.

    :param base: the backing image of the overlays.
    :param qcow2_bytes: the virtual size of `base` if it is a qcow2 image; 0 if it is raw.
    :param prefix: the name prefix of all domains created here. `close` removes every domain with
        this prefix.
    :raises CannotMeasure: if libvirt or qemu-img is missing.
    """

    def __init__(
        self, root: Path, base: Path, prefix: str, *, memory_mib: int, qcow2_bytes: int = 0
    ) -> None:
        self._libvirt = _bindings()
        _start_libvirt()
        try:
            self._connect = self._libvirt.open(URI)
        except self._libvirt.libvirtError as error:
            raise CannotMeasure(f"libvirt is unreachable at {URI}: {error}") from error
        if shutil.which("qemu-img") is None:
            raise CannotMeasure("there is no qemu-img: install qemu-utils")
        self.base = base
        self._root = root
        self._prefix = prefix
        self._memory_mib = memory_mib
        self._qcow2_bytes = qcow2_bytes
        self._seed = root / "seed.iso"
        root.mkdir(mode=0o711)
        self._seed.write_bytes(build_seed(_seed("any", self._seed)))

    @property
    def versions(self) -> dict[str, str]:
        """The versions of libvirt, QEMU and qemu-img."""
        done = subprocess.run(["qemu-img", "--version"], check=True, capture_output=True, text=True)
        return {
            "libvirt": _version(self._connect.getLibVersion()),
            "qemu": _version(self._connect.getVersion()),
            "qemu_img": re.sub(r"^qemu-img version ", "", done.stdout.splitlines()[0]),
        }

    def run_concurrently(self, work: Callable[[str], None], names: Sequence[str]) -> None:
        """Run `work` for all names concurrently. Raise the first failure after all have ended."""
        if len(names) == 1:
            work(names[0])
            return
        with ThreadPoolExecutor(len(names)) as threads:
            list(threads.map(work, names))

    def create_and_start(self, name: str) -> None:
        """Create the overlay and the seed, define and start the domain, and check that it runs."""
        domain = self._domain(name)
        Path(domain.directory).mkdir(mode=0o711)
        overlay = domain.overlay
        command = ["qemu-img", "create", "-q", "-f", "qcow2", "-F", overlay.base_format]
        command += ["-b", overlay.base_path, overlay.path, str(overlay.size_bytes)]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
        assert domain.seed is not None
        shutil.copyfile(self._seed, domain.seed.path)
        xml = self.xml(name)
        virtual = self._connect.defineXMLFlags(xml, self._libvirt.VIR_DOMAIN_DEFINE_VALIDATE)
        virtual.create()
        assert virtual.state()[0] == self._libvirt.VIR_DOMAIN_RUNNING

    def destroy_and_remove(self, name: str) -> None:
        """Destroy, undefine, and remove the files."""
        virtual = self._connect.lookupByName(name)
        virtual.destroy()
        virtual.undefine()
        shutil.rmtree(self._root / name)

    def xml(self, name: str) -> str:
        """Return the XML definition of a domain."""
        return domain_xml(self._domain(name), Accelerator.TCG, CacheMode.NONE, OWNER)

    def names(self) -> set[str]:
        """Return the names of the domains with the prefix."""
        names = (virtual.name() for virtual in self._connect.listAllDomains())
        return {name for name in names if name.startswith(self._prefix)}

    def console_log(self, name: str) -> Path:
        """Return the path of the guest's console log."""
        return VmFiles(self._root / name).console_log

    def close(self) -> None:
        """Remove every domain with the prefix, even if defined elsewhere, and disconnect."""
        for virtual in self._connect.listAllDomains():
            if virtual.name().startswith(self._prefix):
                if virtual.isActive():
                    virtual.destroy()
                virtual.undefine()
        self._connect.close()

    def _domain(self, name: str) -> Domain:
        files = VmFiles(self._root / name)
        return Domain(
            uuid=str(uuid.uuid5(uuid.NAMESPACE_OID, name)),
            name=name,
            vcpus=1,
            memory_mib=self._memory_mib,
            overlay=Overlay(
                path=str(files.disk),
                base_path=str(self.base),
                base_format="qcow2" if self._qcow2_bytes else "raw",
                size_bytes=self._qcow2_bytes or self.base.stat().st_size,
            ),
            seed=_seed(name, files.seed),
            nics=(Nic(mac=MAC),),
            console_log=str(files.console_log),
            directory=str(files.directory),
            revision=1,
        )


def _start_libvirt() -> None:
    """Start libvirt if it is not running, as the tests do, and leave it running.

    A failure is ignored here, because the following connection attempt reports it.
    """
    steps = "set -euo pipefail; . scripts/lib.sh; start_libvirt"
    subprocess.run(["bash", "-c", steps], cwd=ROOT, check=False, stdout=subprocess.DEVNULL)


def _bindings() -> Any:
    try:
        import libvirt  # noqa: PLC0415 - may be missing
    except ImportError as error:
        raise CannotMeasure(f"libvirt-python is missing ({error}): install it") from error
    return libvirt


def _seed(name: str, path: Path) -> Seed:
    return Seed(path=str(path), hostname=name, instance_id=name, user_data="")


def _version(number: int) -> str:
    """libvirt packs versions as 1,000,000 * major + 1,000 * minor + release."""
    return f"{number // 10**6}.{number // 1000 % 1000}.{number % 1000}"
