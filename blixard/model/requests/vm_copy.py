"""Requests and replies for cloning, exporting, importing and adopting VMs.

A foreign domain is a libvirt domain that Blixard does not manage. Adopting it creates a VM from a
copy of its disks.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.foreign import ForeignDomain
from blixard.model.vm import Power, Vm, VmSpec


class CloneVmRequest(Value, frozen=True):
    """Clones the VM `name`. `spec.name` is the name of the clone.

    The clone has the source's hardware, but not its identity, labels, replicas or high
    availability. Fields that are given in `spec` override that. `from_snapshot` is the snapshot
    whose disks are copied; empty copies the current disks.
    """

    name: str = ""
    spec: VmSpec = VmSpec()
    update_mask: tuple[str, ...] = ()
    power: Power | None = None
    tenant: str = ""
    from_snapshot: str = ""


class ExportVmRequest(Value, frozen=True):
    name: str = ""


class VmArchivePart(Value, frozen=True):
    """The next bytes of a VM archive: `zeros` zero bytes, then `data`.

    The node assembles the disk before it sends any data. Meanwhile, items report the progress in
    `prepared_bytes`. After that, `total_bytes` is the archive's size. The last item has the
    archive's `sha256` (hex).
    """

    zeros: int = 0
    data: bytes = b""
    prepared_bytes: int = 0
    total_bytes: int = 0
    sha256: str = ""


class ImportVmRequest(Value, frozen=True):
    """Given fields override the archive's values; 0 and the empty string keep them.

    `networks` has one network per interface, or one for all interfaces. `dry_run` creates nothing,
    and needs only the part of the archive before the first disk. For a VM from another hypervisor,
    the reply's warnings list how the new VM differs from the original. `root_disk` is the label or
    file name of the disk that becomes the root disk; empty selects the boot disk.
    """

    name: str = ""
    power: Power | None = None
    vcpus: int = 0
    memory_mib: int = 0
    disk_mib: int = 0
    hostname: str = ""
    tenant: str = ""
    networks: tuple[str, ...] = ()
    dry_run: bool = False
    root_disk: str = ""


class ListForeignDomainsRequest(Value, frozen=True):
    pass


class ListForeignDomainsReply(Value, frozen=True):
    domains: tuple[ForeignDomain, ...] = ()


class AdoptVmRequest(Value, frozen=True):
    """`domain` is the libvirt domain's name, and `spec.name` is the name of the new VM.

    `networks` and `dry_run` are as in ImportVmRequest, and the other fields as in CloneVmRequest.
    With `live`, `domain` names an import that the playbook ``live_import`` has prepared.
    """

    domain: str = ""
    spec: VmSpec = VmSpec()
    update_mask: tuple[str, ...] = ()
    power: Power | None = None
    tenant: str = ""
    networks: tuple[str, ...] = ()
    dry_run: bool = False
    live: bool = False


class AdoptProgress(Value, frozen=True):
    """The last item has the VM, and `warnings` about settings that are unlikely to work."""

    done_bytes: int = 0
    total_bytes: int = 0
    vm: Vm | None = None
    warnings: tuple[str, ...] = ()
