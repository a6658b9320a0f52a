"""Requests and replies for unused data. An empty `node` selects the receiving node."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.image import Image
from blixard.model.unused_data import UnusedData
from blixard.model.vm import Vm, VmSpec
from blixard.model.volume import Volume


class ListUnusedDataRequest(Value, frozen=True):
    """An empty `pool` selects all storage, and ``default`` selects the data directory."""

    node: str = ""
    pool: str = ""


class ListUnusedDataReply(Value, frozen=True):
    """`warnings` name the storage that the list omits."""

    entries: tuple[UnusedData, ...] = ()
    warnings: tuple[str, ...] = ()


class AdoptUnusedDataRequest(Value, frozen=True):
    """`id` is the ID of an entry, or its UUID. An empty `new_name` keeps the former name.

    If `new_name` has lost its disk, an orphan or trashed disk takes that place. `spec` and
    `tenant` replace what the data's description says.
    """

    node: str = ""
    id: str = ""
    new_name: str = ""
    without_nics: bool = False
    old_cluster_is_off: bool = False
    dry_run: bool = False
    spec: VmSpec = VmSpec()
    update_mask: tuple[str, ...] = ()
    tenant: str = ""
    host_is_off: bool = False


class AdoptUnusedDataReply(Value, frozen=True):
    """Has one of `vm`, `volume` and `image`. `warnings` name what does not come back."""

    vm: Vm | None = None
    volume: Volume | None = None
    warnings: tuple[str, ...] = ()
    image: Image | None = None


class DeleteUnusedDataRequest(Value, frozen=True):
    """Permanently deletes the data of an entry. With `to_trash`, the data expires instead."""

    node: str = ""
    id: str = ""
    old_cluster_is_off: bool = False
    dry_run: bool = False
    to_trash: bool = False
    ignore_protection: bool = False


class DeleteUnusedDataReply(Value, frozen=True):
    paths: tuple[str, ...] = ()
