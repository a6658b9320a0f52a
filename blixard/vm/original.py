"""What the disks of a clone are copied from: a part of the backend contract."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec


class Original(msgspec.Struct, frozen=True, kw_only=True):
    """A domain whose disks are copied.

    :param snapshot: the one whose disks are meant; '' for the disks as they are.
    :param volumes: the path of each of its volumes that is copied -> the path of the copy.
    :param spare_bytes: how much of the file system has to stay free.
    """

    uuid: str
    snapshot: str = ""
    volumes: Mapping[str, str] = {}
    spare_bytes: int = 0
