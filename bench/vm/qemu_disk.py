"""Serves a disk with the options that Blixard gives QEMU, and loads the disk with fio."""

from __future__ import annotations

import json
import shlex
import subprocess
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, contextmanager
from enum import Enum, auto
from itertools import pairwise
from pathlib import Path

import libvirt

from bench.common.plain_libvirt import URI
from bench.report import CannotMeasure
from blixard.hypervisor.contract.backend import Accelerator, Domain, Overlay
from blixard.hypervisor.libvirt.domain.disk_tuning import size_metadata_caches
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml

QUEUE_DEPTH = 32


class Choice(Enum):
    """A default of Blixard that differs from QEMU's."""

    NATIVE_AIO = auto()
    METADATA_CACHE = auto()
    SUBCLUSTERS = auto()


QemuDisk = Sequence[str]
"""The ``-blockdev`` arguments of a disk, with the top node last."""


def root_disk(overlay: Overlay, without: Collection[Choice]) -> QemuDisk:
    """Return what libvirt passes to QEMU for the root disk in Blixard's domain XML."""
    directory = Path(overlay.path).parent
    domain = Domain(
        uuid="00000000-0000-4000-8000-000000000001",
        name="bench-guest-io",
        vcpus=1,
        memory_mib=64,
        overlay=overlay,
        seed=None,
        nics=(),
        console_log=str(directory / "console.log"),
        directory=str(directory),
        revision=1,
    )
    root = from_xml(domain_xml(domain, Accelerator.TCG, CacheMode.NONE))
    (disk,) = root.findall("devices/disk[@device='disk']")
    if Choice.METADATA_CACHE not in without:
        size_metadata_caches(disk)
    if Choice.NATIVE_AIO in without:
        del disk.findall("driver")[0].attrib["io"]
    with closing(libvirt.open(URI)) as connect:
        arguments = shlex.split(connect.domainXMLToNative("qemu-argv", to_xml(root)))
    return [value for option, value in pairwise(arguments) if option == "-blockdev"]


def raw_disk(path: Path, aio: str) -> QemuDisk:
    """Return a raw file with O_DIRECT and without a format layer."""
    node = {"driver": "file", "filename": str(path), "aio": aio, "cache": {"direct": True}}
    return [json.dumps(node | {"node-name": "raw"})]


@contextmanager
def serve(disk: QemuDisk, socket: Path) -> Iterator[None]:
    """Export a disk over NBD from qemu-storage-daemon, which has QEMU's block layer.

    :raises CannotMeasure: if QEMU refuses the options.
    """
    export = f"nbd,id=disk,name=disk,writable=on,node-name={json.loads(disk[-1])['node-name']}"
    command = ["qemu-storage-daemon"]
    command += [part for node in disk for part in ("--blockdev", node)]
    command += ["--nbd-server", f"addr.type=unix,addr.path={socket}"]
    command += ["--export", export]
    # The monitor's greeting follows the processing of all options.
    command += ["--chardev", "stdio,id=monitor", "--monitor", "chardev=monitor"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as daemon:
        try:
            assert daemon.stdout is not None
            if not daemon.stdout.readline():
                raise CannotMeasure(f"qemu-storage-daemon cannot open {disk[-1]}")
            yield
        finally:
            daemon.terminate()


def fio(socket: Path, *options: str) -> float:
    """Run one job, with 4 KiB requests by default. Return its operations per second."""
    report = socket.with_suffix(".json")
    command = ["fio", "--name=job", "--ioengine=nbd", f"--uri=nbd+unix:///disk?socket={socket}"]
    command += [f"--iodepth={QUEUE_DEPTH}", "--bs=4k", "--randrepeat=0", *options]
    command += ["--output-format=json", f"--output={report}"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    text = report.read_text()
    (job,) = json.loads(text[text.index("{") :])["jobs"]  # fio's notes precede the report
    return float(job["read"]["iops"] + job["write"]["iops"])
