"""Types for VM images and their placement on nodes."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

RESUMED_BYTES_MIN = 4 << 20
"""An interrupted import resumes only if it has received this many bytes. Otherwise it restarts."""

EMPTY_BASE_SHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
"""The SHA-256 of a file of length 0, which is the base of the root disk of a VM without an image.

Every root disk is therefore an overlay, and the code that copies disks has only one case. No image
has this hash, because an empty file cannot be imported.
"""


class ImageFormat(StrEnum):
    """Disk formats the store accepts."""

    RAW = "raw"
    QCOW2 = "qcow2"


class ImportPhase(StrEnum):
    """The phase of an image import."""

    COPYING = "copying"
    RECORDING = "recording"
    DONE = "done"


class Placing(Value, frozen=True):
    """An image's placement policy: the nodes that should store it, even if no VM uses it.

    `replicas` is the minimum number of replicas; 0 uses the cluster's image rules. `pins` and
    `prefetch` are sorted node selectors: a node name, a label as ``KEY=VALUE``, or ``*`` for all
    nodes. A pinned replica stays until it is unpinned. `prefetch` fetches a replica without pinning
    it. A node name is removed from `prefetch` once that node has the replica. Labels and ``*`` stay
    in the list, so they also apply to nodes that join later.
    """

    replicas: int = 0
    pins: tuple[str, ...] = ()
    prefetch: tuple[str, ...] = ()


class ImageStreaming(StrEnum):
    """Whether a new VM starts while its node is still fetching the VM's image."""

    INHERIT = "inherit"  # follow `ImageRules.streaming`
    ENABLED = "enabled"
    DISABLED = "disabled"


class ImageRules(Value, frozen=True):
    """The cluster's default rules for image replicas.

    `replicas` is the number of replicas per image. `predict` prefetches images that a node is
    likely to need. A replica is unneeded if no VM or placement requires it. An unneeded replica is
    evicted after `unused_days` without a VM start. An unneeded replica is also evicted once its
    image has at least `versions` newer versions. Setting `unused_days` or `versions` to 0 disables
    that rule. Regardless of these rules, an unneeded replica is evicted when the image store is
    full.

    `streaming` lets a new VM start while its image arrives, unless the VM's spec says otherwise.
    """

    replicas: int = 1
    predict: bool = True
    unused_days: int = 0
    versions: int = 0
    streaming: bool = False


CPU_LEVEL_KEY = "blixard.cpu-level"
"""The key in an image's metadata for the CPU that its guests need, such as ``x86-64-v3``."""
MIN_MEMORY_KEY = "blixard.min-memory-mib"
"""The key in an image's metadata for the least memory that its distribution supports."""
DEFAULT_USER_KEY = "blixard.default-user"
"""The key in an image's metadata for the account that gets the SSH keys."""


class CatalogEntry(Value, frozen=True):
    """An image that a node can pull by name. `checksum` is a hash or a checksum list's URL.

    A pulled image gets the entry's `metadata`.
    """

    name: str = ""
    version: str = ""
    url: str = ""
    checksum: str = ""
    metadata: dict[str, str] = {}

    @property
    def reference(self) -> str:
        """``NAME:VERSION``."""
        return f"{self.name}:{self.version}"


class SourceFile(Value, frozen=True):
    """The file that an image was imported from.

    The file is recorded only if it differs from the stored image, or if its SHA-512 is known.

    `form` names the container formats, such as ``vmdk in tar``; '' if the file is the image itself.
    `sha512` is set if the import verified the file against a SHA-512.
    """

    form: str = ""
    sha256: str = ""
    sha512: str = ""


class Image(Value, frozen=True):
    """An image: a name and version that are permanently bound to one content.

    `size_bytes` is the file size, and `virtual_size_bytes` is the disk size that a guest sees.
    `holders` are the nodes with a verified replica, and `damaged_on` are the holders whose replica
    was later found damaged or missing. `used_by` is the number of VMs that are based on the image
    or have it in a CD-ROM drive, including retained deleted VMs. `placing` specifies which nodes
    should store it. `is_iso` is true for the image of a CD or DVD.
    """

    name: str = ""
    version: str = ""
    sha256: str = ""
    format: ImageFormat = ImageFormat.RAW
    size_bytes: int = 0
    virtual_size_bytes: int = 0
    metadata: dict[str, str] = {}
    holders: tuple[str, ...] = ()
    created_at_ms: int = 0
    used_by: int = 0
    damaged_on: tuple[str, ...] = ()
    tenant: str = ""
    placing: Placing = Placing()
    source: SourceFile | None = None
    revision: int = 0
    is_iso: bool = False


def version_numbers(version: str) -> tuple[int, ...]:
    """Return the numbers of a version such as 24.04 or 2026-12-31; () for other versions."""
    parts = version.replace("-", ".").split(".")
    return tuple(map(int, parts)) if all(map(str.isdecimal, parts)) else ()


def restored_image_name(name: str) -> str:
    """Return the name under which a restore stores a backup's copy of a catalogue image."""
    return f"{name[:50]}-restored"
