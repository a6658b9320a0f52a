"""Requests and replies for unused data. An empty `node` selects the receiving node."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.unused_data import UnusedData
from blixard.model.vm import Vm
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
    """`id` is the ID of an entry, or its UUID. An empty `new_name` keeps the former name."""

    node: str = ""
    id: str = ""
    new_name: str = ""
    without_nics: bool = False
    old_cluster_is_off: bool = False
    dry_run: bool = False


class AdoptUnusedDataReply(Value, frozen=True):
    """Has either `vm` or `volume`. `warnings` name what does not come back."""

    vm: Vm | None = None
    volume: Volume | None = None
    warnings: tuple[str, ...] = ()


class DeleteUnusedDataRequest(Value, frozen=True):
    """Permanently deletes an orphan, or data of another cluster."""

    node: str = ""
    id: str = ""
    old_cluster_is_off: bool = False
    dry_run: bool = False


class DeleteUnusedDataReply(Value, frozen=True):
    paths: tuple[str, ...] = ()
