"""Defines the source of a clone's disks, as part of the backend contract."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec


class CloneSource(msgspec.Struct, frozen=True, kw_only=True):
    """A domain whose disks are copied.

    :param snapshot: the snapshot to copy from; '' for the current disks.
    :param volumes: maps the path of each volume to copy to the path of its copy.
    :param spare_bytes: the space that must stay free in the file system.
    """

    uuid: str
    snapshot: str = ""
    volumes: Mapping[str, str] = {}
    spare_bytes: int = 0
