"""Writes the sizes of the qcow2 metadata caches in domain XML. No I/O.

See docs/design/storage.md#guest-io.
"""

from __future__ import annotations

from collections.abc import Iterator
from xml.etree.ElementTree import Element, SubElement

from blixard.fileio.qcow2 import Qcow2Header
from blixard.model.volume import MIB

DEFAULT_CACHE_MIB = 32
"""QEMU's own limit for the L2 tables of one qcow2 file (docs/qcow2-cache.txt)."""
CACHE_MIB_MAX = 512
"""The limit for the L2 tables of one file. The scheduler does not count this memory."""

_REFCOUNT_CACHE_MIB = 1
"""libvirt sets only the size of both caches together. QEMU keeps what the L2 tables leave over."""


def qcow2_layers(disk: Element) -> Iterator[tuple[str, Element]]:
    """Yield the path of each qcow2 file of a disk, with the element that holds its cache size."""
    layers = [(disk, "driver"), *((base, "format") for base in disk.iter("backingStore"))]
    for layer, tag in layers:
        source, holder = layer.find("source[@file]"), layer.find(f"{tag}[@type='qcow2']")
        if source is not None and holder is not None:
            yield source.attrib["file"], holder


def set_metadata_cache(holder: Element, header: Qcow2Header) -> None:
    """Let QEMU cache all L2 tables of a file that is too large for the default cache.

    QEMU allocates the memory as it reads tables, and frees tables that are unused for ten minutes.
    """
    clusters = -(-header.size_bytes >> header.cluster_bits)
    tables_mib = -(-clusters * header.l2_entry_bytes // MIB)
    if tables_mib <= DEFAULT_CACHE_MIB:
        return
    size_bytes = (min(tables_mib, CACHE_MIB_MAX) + _REFCOUNT_CACHE_MIB) * MIB
    if (size := holder.find("metadata_cache/max_size")) is None:
        size = SubElement(SubElement(holder, "metadata_cache"), "max_size")
    size.set("unit", "bytes")
    size.text = str(size_bytes)
