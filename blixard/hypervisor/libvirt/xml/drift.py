"""Summarizes a definition's hardware, to detect changes made outside Blixard (drift). No I/O.

libvirt normalizes a definition, so the XML that libvirt returns cannot be compared with the XML
that Blixard submitted. The hardware summary is the same before and after normalization. It is
stored in the *mark*, the metadata element that Blixard adds to the definition.
"""

from __future__ import annotations

from collections.abc import Mapping
from xml.etree.ElementTree import Element

# https://libvirt.org/formatdomain.html#memory-allocation: the default unit is KiB.
_UNIT_BYTES = {
    **{"b": 1, "bytes": 1, "KiB": 2**10, "k": 2**10},
    **{"MiB": 2**20, "M": 2**20, "GiB": 2**30, "G": 2**30, "TiB": 2**40, "T": 2**40},
}


def hardware_summary(domain: Element) -> dict[str, str]:
    """Return memory in KiB (maximum and current), vCPUs (all and online), disks and NICs."""
    memory = domain.find("memory")
    current = domain.find("currentMemory")
    current = memory if current is None else current
    vcpus = domain.find("vcpu")
    maximum = "" if vcpus is None else vcpus.text or ""
    online = maximum if vcpus is None else vcpus.get("current", maximum)
    return {
        "memory": f"{_kib(memory)} {_kib(current)}",
        "vcpus": f"{maximum} {online}",
        "disks": _join_attribute(domain, "devices/disk/target", "dev"),
        "cards": _join_attribute(domain, "devices/interface/mac", "address"),
    }


def drifted_parts(mark: Mapping[str, str], domain: Element) -> tuple[str, ...]:
    """Return the parts that differ from the mark, skipping parts that the mark does not record."""
    current = hardware_summary(domain)
    return tuple(part for part in current if part in mark and mark[part] != current[part])


def _kib(memory: Element | None) -> str:
    if memory is None or not (memory.text or "").strip().isdecimal():
        return ""
    factor = _UNIT_BYTES.get(memory.get("unit", "KiB"))
    return "" if factor is None else str(int(memory.text or "") * factor // 1024)


def _join_attribute(domain: Element, path: str, name: str) -> str:
    return " ".join(sorted(element.get(name, "").lower() for element in domain.iterfind(path)))
