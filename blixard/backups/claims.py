"""Records in a store which incarnation of a cluster may write to it. Every function blocks.

A recovered site has the cluster ID, the schedules and the VM UUIDs of the former site. If the
former site returned, its retention would therefore delete the backups of the recovered site.

A claim is the empty file ``incarnations/CLUSTER.INCARNATION.TAG``. Claims are only added, so they
need no lease, and work in a bucket. In an encrypted store, TAG cannot be forged without the key.
"""

from __future__ import annotations

import hmac
import re
from contextlib import suppress
from typing import NamedTuple

from blixard.backups.directory import StoreDirectory, ensure_directory

_DIRECTORY = "incarnations"
_FILE = re.compile(r"[0-9a-zA-Z-]+\.([0-9]{1,15})\.[0-9a-f]{32}")
_FIRST_INCARNATION = 1
"""Has no predecessor, and so needs no claim."""


class Claim(NamedTuple):
    """An incarnation of a cluster."""

    cluster_id: str
    incarnation: int


def claim_store(directory: StoreDirectory, claim: Claim) -> int:
    """Record the claim and return 0, or else return the newer incarnation that has the store."""
    claims, newest = directory.path / _DIRECTORY, _FIRST_INCARNATION
    for match in filter(None, map(_FILE.fullmatch, claims.list_names())):
        found = Claim(claim.cluster_id, int(match[1]))
        if hmac.compare_digest(match[0], _file_name(directory, found)):
            newest = max(newest, found.incarnation)
    if claim.cluster_id and newest < claim.incarnation:  # A joining node may have no state yet.
        # A full or read-only store must still serve restores. The next job tries again.
        with suppress(OSError):
            ensure_directory(claims)
            (claims / _file_name(directory, claim)).create(())
            claims.sync()
    return newest if newest > max(claim.incarnation, _FIRST_INCARNATION) else 0


def _file_name(directory: StoreDirectory, claim: Claim) -> str:
    text = f"{claim.cluster_id}.{claim.incarnation}"
    return f"{text}.{directory.cipher.digest(text.encode())[:16].hex()}"
