"""Tunes how QEMU opens a guest's disks. Every function blocks."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element

import libvirt

from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.libvirt.xml.disks import set_io_mode, use_thread_pool
from blixard.hypervisor.libvirt.xml.metadata_cache import qcow2_layers, set_metadata_cache
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError

_KERNEL_LIMITS = Path("/proc/sys/fs")
_AIO_EVENTS_RESERVE = 16 * 1024
"""Native AIO takes 1024 events per guest. The reserve is for migrations and concurrent starts."""


def tune_for_boot(connect: Any, stopped: Any) -> None:
    """Update the persistent definition of a guest that is about to boot.

    The definition may come from an older version or from a snapshot, and disks may have grown.
    """
    flags = libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE
    root = from_xml(stopped.XMLDesc(flags))
    before = to_xml(root)
    for disk in root.iterfind("devices/disk"):
        tune_disk(disk)
    if (after := to_xml(root)) != before:
        connect.defineXML(after)


def tune_disk(disk: Element) -> None:
    """Set the AIO mode and the metadata caches in a disk's element."""
    set_io_mode(disk)
    if not _has_free_aio_events():
        use_thread_pool(disk)
    size_metadata_caches(disk)


def size_metadata_caches(disk: Element) -> None:
    """Size the metadata cache of each qcow2 file in a disk's element by the file's header."""
    for path, holder in qcow2_layers(disk):
        with suppress(BlixardError, OSError):  # QEMU reports a file that it cannot open.
            if (header := read_header(Path(path))) is not None:
                set_metadata_cache(holder, header)


def _has_free_aio_events() -> bool:
    """Return whether the kernel's limit allows native AIO. QEMU 7.2 would not start otherwise."""
    try:
        used, limit = (
            int((_KERNEL_LIMITS / name).read_text()) for name in ("aio-nr", "aio-max-nr")
        )
    except OSError:
        return False
    return limit - used >= _AIO_EVENTS_RESERVE
