"""An image's manifest on its way from a node that has it."""

from __future__ import annotations

from blixard.images.manifest import Manifest, most_bytes, unpack
from blixard.images.ports import FetchOrder
from blixard.images.swarm import messages as m
from blixard.lanes.ports import MAX_BODY_BYTES, Link, LinkBroken
from blixard.model.errors import BlixardError


class Wrong(Exception):
    """A neighbour gave what was not asked for, or something else than it said."""


def send_manifest(link: Link, manifest: Manifest) -> None:
    """Answer a `Begin` that asks for it. :raises LinkBroken: when the other side has ended."""
    packed = manifest.packed
    header = m.encode(m.ManifestPart(manifest.digest, len(packed)))
    for at in range(0, len(packed), MAX_BODY_BYTES):
        link.send(header, memoryview(packed)[at : at + MAX_BODY_BYTES])


def receive_manifest(link: Link, order: FetchOrder) -> Manifest:
    """The manifest that was asked for with `Begin`.

    :raises LinkBroken: when the other side has none, or ends.
    :raises Wrong: when it is that of another image.
    """
    packed, most = bytearray(), 2 * most_bytes(order.size_bytes)  # what does not pack grows a bit
    while (frame := link.receive()) is not None:
        part = m.from_serving(frame[0])
        if isinstance(part, m.Refuse):
            raise LinkBroken(part.said)
        if not isinstance(part, m.ManifestPart):
            raise Wrong("it sent no manifest")
        packed += frame[1]
        if len(packed) > most:
            raise Wrong(f"it sent a wrong manifest: longer than {most} bytes")
        if len(packed) >= part.total_bytes:
            return _checked(packed, part.digest, order)
    raise LinkBroken("it ended the connection before its manifest was here")


def _checked(packed: bytearray, digest: str, order: FetchOrder) -> Manifest:
    try:
        manifest = unpack(bytes(packed), order.manifest_digest or digest, order.size_bytes)
    except BlixardError as error:
        raise Wrong(f"it sent a wrong manifest: {error}") from error
    if (manifest.sha256, manifest.size_bytes) != (order.sha256, order.size_bytes):
        raise Wrong("it sent the manifest of another image")
    return manifest
