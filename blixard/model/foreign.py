"""Domains of a node's hypervisor that are not ours."""

from __future__ import annotations

from blixard.model.base import Value


class ForeignDomain(Value, frozen=True):
    """One domain that somebody else has defined; sizes as in its definition.

    `macs` are its network cards' addresses in order, `disk_paths` its disks, the first of which
    it boots from: `disk_path`. `problem` says why it cannot be adopted as it is; empty where it
    can. `left_over`: the node made it for a VM that the cluster no longer has, so that it can be
    removed as well.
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
