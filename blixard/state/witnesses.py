"""The rule for who has found an image's manifest to be that of its SHA-256: decision 66.

A node keeps a manifest only where it has hashed the whole file itself, or where the manifest was
confirmed already. So of two nodes that name the same one for their copies, one may lie.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.record import ImageRecord

NEEDED = 2
"""So many witnesses confirm a manifest."""


def witnessed(image: ImageRecord, command: c.Command, manifest: object) -> ImageRecord:
    """The record when the proposer has said which manifest its own copy has."""
    known = image.witnesses or ()
    counts = command.level >= c.WITNESSES_LEVEL and image.manifest and manifest == image.manifest
    if not counts or command.proposer in known or len(known) >= NEEDED:
        return image
    return replace(image, witnesses=(*known, command.proposer))


def is_confirmed(records: Iterable[ImageRecord], manifest: str) -> bool:
    """Whether enough nodes have named a manifest, under whichever names of its content."""
    named = {node for one in records if one.manifest == manifest for node in one.witnesses or ()}
    return len(named) >= NEEDED
