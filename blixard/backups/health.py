"""Reads a backup store's known damage and saves the progress of its scrub. Every function blocks.

A scrub is the periodic verification of the store's packs (data files). The damage and the progress
are kept in the store's `work` directory and not in the cluster's state, so that all nodes and
clusters that share a store see the same health.
"""

from __future__ import annotations

from typing import Annotated, NamedTuple

import msgspec

from blixard.backups import marks
from blixard.backups.directory import PACK_NAME, StoreDirectory
from blixard.backups.lease import Lease
from blixard.backups.manifest import BackupLabel
from blixard.backups.packs import CorruptDataError

_SCRUB_FILE = "scrub.json"
_SCRUB_BYTES_MAX = 4096
_Time = Annotated[int, msgspec.Meta(ge=0, le=250_000_000_000_000)]  # before the year 10000


class ScrubState(msgspec.Struct, frozen=True):
    """The progress of a store's scrub, from which any node can continue.

    `cursor` is the last pack that the current scrub has read, or '' if no scrub is in progress.
    `assessed_at_ms` is the time of the last assessment, the step that finds out which backups are
    affected by damaged packs. `assessed_packs` is a hash of the names of the packs that were
    damaged then.
    """

    finished_at_ms: _Time = 0
    cursor: str = ""
    assessed_at_ms: _Time = 0
    assessed_packs: str = ""


class StoreHealth(NamedTuple):
    """The backups and packs of a store that are known to be damaged, excluding deleted ones."""

    damaged_backups: frozenset[BackupLabel] = frozenset()
    damaged_packs: frozenset[str] = frozenset()
    scrub: ScrubState = ScrubState()


def read_health(directory: StoreDirectory) -> StoreHealth:
    """Return the store's health. Reads no pack, so the call is cheap."""
    backups = marks.damaged_backups(directory)
    if backups:
        backups &= set(directory.labels())
    packs = directory.pack_sizes(filter(PACK_NAME.fullmatch, marks.damaged_packs(directory)))
    return StoreHealth(frozenset(backups), frozenset(packs), _read_scrub_state(directory))


def write_scrub_state(directory: StoreDirectory, lease: Lease, state: ScrubState) -> None:
    """Replace the saved progress of the scrub atomically."""
    lease.publish(directory.work / _SCRUB_FILE, [msgspec.json.encode(state)])


def _read_scrub_state(directory: StoreDirectory) -> ScrubState:
    try:
        data = (directory.work / _SCRUB_FILE).read(_SCRUB_BYTES_MAX)
        return msgspec.json.decode(data, type=ScrubState)
    except (
        FileNotFoundError,
        CorruptDataError,
        msgspec.MsgspecError,
        UnicodeError,
        RecursionError,
    ):
        return ScrubState()  # the scrub starts again from the first pack
