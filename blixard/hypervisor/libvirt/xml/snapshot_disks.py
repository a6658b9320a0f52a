"""Changes the disk files that a snapshot's definitions refer to. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from xml.etree.ElementTree import Element

from blixard.hypervisor.host.layout import is_shared
from blixard.hypervisor.libvirt.xml.disks import (
    is_volume,
    set_io_mode,
    source_element,
    target,
    volume_name,
)
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK, CacheMode
from blixard.hypervisor.libvirt.xml.rbd import source_path


def set_disk_paths(snapshot: Element, paths: Mapping[str, str]) -> bool:
    """Point the disks of a ``<domainsnapshot>`` at `paths`. Return whether a path has changed.

    :param paths: the file of each volume by name, and of the root disk under ''.
    """
    changed = False
    for disk in snapshot.iterfind("*/devices/disk"):
        source = disk.find("source")
        if source is None or not (is_volume(disk) or target(disk) == ROOT_DISK):
            continue
        path = paths.get(volume_name(disk) if is_volume(disk) else "")
        if path and path != source_path(source):
            disk[list(disk).index(source)] = source_element(path)
            if is_shared(path) and (driver := disk.find("driver")) is not None:
                driver.set("cache", CacheMode.NONE.value)
            set_io_mode(disk)
            changed = True
    return changed
