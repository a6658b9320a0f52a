"""Tunes how QEMU opens a guest's disks. Every function blocks."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element

import libvirt

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.host.direct_io import needs_page_cache
from blixard.hypervisor.libvirt.xml.disks import (
    set_cache_mode,
    set_io_mode,
    target,
    use_thread_pool,
)
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK, domain_directory
from blixard.hypervisor.libvirt.xml.metadata_cache import qcow2_layers, set_metadata_cache
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError

_KERNEL_LIMITS = Path("/proc/sys/fs")
_AIO_EVENTS_RESERVE = 16 * 1024
"""Native AIO takes 1024 events per guest. The reserve is for migrations and concurrent starts."""


def tune_for_boot(connect: Any, stopped: Any) -> None:
    """Update the persistent definition of a guest that is about to boot.

    The definition may come from an older version or from a snapshot, and disks may have grown
    or moved.
    """
    flags = libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE
    root = from_xml(stopped.XMLDesc(flags))
    if tune_disks(root):
        connect.defineXML(to_xml(root))


def tune_disks(root: Element) -> bool:
    """Tune all disks of a definition. Return whether the definition has changed."""
    before = to_xml(root)
    for disk in root.iterfind("devices/disk"):
        tune_disk(disk, domain_directory(root))
    return to_xml(root) != before


def with_cache_modes(xml: str, domain: Domain) -> str:
    """Return a new definition of `domain` with the cache mode that each disk needs."""
    root, buffered = from_xml(xml), buffered_disks(domain)
    for disk in root.iterfind("devices/disk[source]"):
        # A root disk has a temporary path while its image is streamed.
        is_root = target(disk) == ROOT_DISK
        if (domain.overlay.path if is_root else _file_of(disk, "source")) in buffered:
            set_cache_mode(disk, buffered=True)
    return to_xml(root)


def buffered_disks(domain: Domain) -> tuple[str, ...]:
    """Return the paths of the domain's disks that need the page cache on this host."""
    bases = {domain.overlay.path: domain.overlay.base_path}
    return tuple(
        path
        for path in domain.disk_paths
        if needs_page_cache(path, directory=domain.directory, base=bases.get(path, ""))
    )


def tune_disk(disk: Element, directory: Path) -> None:
    """Set the cache mode, the AIO mode and the metadata caches in a disk's element.

    :param directory: the VM's directory.
    """
    _follow_file_system(disk, directory)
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


def _follow_file_system(disk: Element, directory: Path) -> None:
    path, base = _file_of(disk, "source"), _file_of(disk, "backingStore/source")
    if not path or disk.find("driver[@cache]") is None:
        return
    buffered = needs_page_cache(path, directory=str(directory), base=base)
    # The element does not name the future file of a streamed image, which may need the page cache.
    if buffered or disk.find("backingStore[@type='network']") is None:
        set_cache_mode(disk, buffered=buffered)


def _file_of(disk: Element, tag: str) -> str:
    source = disk.find(tag)
    return "" if source is None else source.get("file", "")


def _has_free_aio_events() -> bool:
    """Return whether the kernel's limit allows native AIO. QEMU 7.2 would not start otherwise."""
    try:
        used, limit = (
            int((_KERNEL_LIMITS / name).read_text()) for name in ("aio-nr", "aio-max-nr")
        )
    except OSError:
        return False
    return limit - used >= _AIO_EVENTS_RESERVE
