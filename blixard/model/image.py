"""VM images as the cluster records them."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

RESUMED_BYTES_MIN = 4 << 20
"""Where less of a file has arrived, an interrupted import is begun anew."""


class ImageFormat(StrEnum):
    """Disk formats the store accepts."""

    RAW = "raw"
    QCOW2 = "qcow2"


class ImportPhase(StrEnum):
    """Where an import stands."""

    COPYING = "copying"
    RECORDING = "recording"
    DONE = "done"


class Placing(Value, frozen=True):
    """On which nodes an image is to be, whatever VMs there are.

    `replicas` copies at least; 0: as many as the cluster's rules say. `pins` and `prefetch` say
    where, sorted: by a node's name, by a label as ``KEY=VALUE``, or ``*`` for all. A pinned copy
    stays until it is unpinned. To prefetch by a node's name is an order, forgotten once the copy is
    there; the others hold for nodes to come as well.
    """

    replicas: int = 0
    pins: tuple[str, ...] = ()
    prefetch: tuple[str, ...] = ()


class ImageRules(Value, frozen=True):
    """How the cluster keeps copies of images where nothing else is said.

    `replicas` of each; `predict`: fetch what a node will probably need. A copy that no VM and no
    order needs goes after `unused_days` without a start from it, and when `versions` newer ones are
    there; 0: never for that reason. It goes in any case where the store is full.
    """

    replicas: int = 1
    predict: bool = True
    unused_days: int = 0
    versions: int = 0


class SourceFile(Value, frozen=True):
    """The file that an image was made of, where the image's own SHA-256 does not say it all.

    `form` names its layers, as ``vmdk in tar``; '' where it is the image itself. `sha512` is there
    where it was checked.
    """

    form: str = ""
    sha256: str = ""
    sha512: str = ""


class Image(Value, frozen=True):
    """An image record: (name, version) bound for ever to one content.

    `size_bytes` is the file's length, `virtual_size_bytes` the disk a guest sees, `holders`
    the nodes that have verified the bytes, `used_by` the number of VMs built on it, or with it in
    their CD-ROM drive, `damaged_on` those of the holders whose copy was found damaged or gone
    since. `placing` says where it is to be.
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
