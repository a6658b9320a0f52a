"""Requests and replies that make a VM from another one, an archive or a foreign domain."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.foreign import ForeignDomain
from blixard.model.vm import Power, Vm, VmSpec


class CloneVmRequest(Value, frozen=True):
    """`name` is the VM to clone, `spec.name` the new one; what else is given replaces its own.

    `from_snapshot` is the snapshot whose disks the clone gets; empty: the disks as they are.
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

    Items before the first byte say in `prepared_bytes` how far its disk is put together; from
    then on `total_bytes` is the archive's length. The last item has its `sha256` (hex).
    """

    zeros: int = 0
    data: bytes = b""
    prepared_bytes: int = 0
    total_bytes: int = 0
    sha256: str = ""


class ImportVmRequest(Value, frozen=True):
    """What is given replaces what the archive says; 0 and the empty text keep that.

    `networks` are those of its cards: one for each, or one for all. `dry_run` makes nothing, and
    needs the archive only up to its first disk. What differs from another hypervisor's machine is
    in the reply's warnings. `root_disk` is the label or file name of the machine's disk that
    becomes the root disk; empty: the disk that the machine boots from.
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


class DiscardForeignDomainRequest(Value, frozen=True):
    """`domain` is its name on the node."""

    domain: str = ""


class DiscardForeignDomainReply(Value, frozen=True):
    """It is gone, with its disk."""


class AdoptVmRequest(Value, frozen=True):
    """`domain` is its name on the node, `spec.name` the VM's; else as CloneVmRequest.

    `networks` and `dry_run` are as in ImportVmRequest.
    """

    domain: str = ""
    spec: VmSpec = VmSpec()
    update_mask: tuple[str, ...] = ()
    power: Power | None = None
    tenant: str = ""
    networks: tuple[str, ...] = ()
    dry_run: bool = False


class AdoptProgress(Value, frozen=True):
    """The last item has the VM, and `warnings` as in VmReply."""

    done_bytes: int = 0
    total_bytes: int = 0
    vm: Vm | None = None
    warnings: tuple[str, ...] = ()
