"""Describes foreign domains: a node's libvirt domains that Blixard does not manage."""

from __future__ import annotations

from blixard.model.base import Value


class ForeignDomain(Value, frozen=True):
    """A domain that is not managed by the cluster. Sizes come from its definition.

    `macs` are the addresses of its interfaces, in order. `disk_paths` are its disks; the first is
    the boot disk, `disk_path`. `problem` explains why the domain cannot be adopted (copied into a
    new VM), and is empty if it can. `left_over` means that this node created the domain for a VM,
    but the cluster no longer has that VM. Such a domain can be discarded as well as adopted.
    """

    name: str = ""
    uuid: str = ""
    vcpus: int = 0
    memory_mib: int = 0
    macs: tuple[str, ...] = ()
    disk_path: str = ""
    problem: str = ""
    left_over: bool = False
    disk_paths: tuple[str, ...] = ()
