"""Requests and replies for a node's trash. An empty `node` selects the receiving node."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.trash import TrashEntry


class ListTrashRequest(Value, frozen=True):
    node: str = ""


class ListTrashReply(Value, frozen=True):
    entries: tuple[TrashEntry, ...] = ()


class AddToTrashRequest(Value, frozen=True):
    """Moves the data of a refused or restored entry to the trash."""

    node: str = ""
    id: str = ""
    dry_run: bool = False


class RestoreFromTrashRequest(Value, frozen=True):
    """Moves data back to its former paths."""

    node: str = ""
    id: str = ""
    dry_run: bool = False


class PurgeTrashRequest(Value, frozen=True):
    """Permanently deletes the data of an entry in any state."""

    node: str = ""
    id: str = ""
    dry_run: bool = False


class TrashReply(Value, frozen=True):
    """`entry` is absent after a purge. In a dry run, `entry` is the unchanged entry."""

    changed: bool = False
    entry: TrashEntry | None = None
