"""Records the nodes that have confirmed an image's manifest.

A manifest lists the hashes of an image's chunks. In this module, a "witness" is a node that has
confirmed that the manifest describes the file with the image's SHA-256. The term is unrelated to
Raft witnesses.

A node keeps a manifest only if it has hashed the complete file itself, or if enough other nodes
have already confirmed the manifest. An honest node therefore reports only a correct manifest. If
two nodes report the same manifest, it is correct even if one of the nodes is compromised. See
docs/design/images.md#verification.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord
from blixard.state.replay_levels import WITNESSES_LEVEL

WITNESSES_REQUIRED = 2
"""The number of witnesses that confirm a manifest."""


def with_witness(image: ImageRecord, command: c.Command, manifest: object) -> ImageRecord:
    """Return the record with the proposing node as a witness, if `manifest` matches the record."""
    known = image.witnesses or ()
    counts = command.level >= WITNESSES_LEVEL and image.manifest and manifest == image.manifest
    if not counts or command.proposer in known or len(known) >= WITNESSES_REQUIRED:
        return image
    return replace(image, witnesses=(*known, command.proposer))


def is_confirmed(records: Iterable[ImageRecord], manifest: str) -> bool:
    """Return whether the manifest has enough witnesses, counted across all the records."""
    witnesses = {
        node for image in records if image.manifest == manifest for node in image.witnesses or ()
    }
    return len(witnesses) >= WITNESSES_REQUIRED
