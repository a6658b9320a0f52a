"""Sends and receives an image's manifest at the start of a transfer."""

from __future__ import annotations

from blixard.dataplane.channel.ports import MAX_BODY_BYTES, Link, LinkBroken
from blixard.images.formats.manifest import Manifest, most_bytes, unpack
from blixard.images.ports import FetchOrder
from blixard.images.swarm import messages as m
from blixard.model.errors import BlixardError


class Wrong(Exception):
    """A neighbour sent invalid or unrequested data."""


def send_manifest(link: Link, manifest: Manifest) -> None:
    """Send the manifest that `Begin` requested. :raises LinkBroken: if the link has ended."""
    packed = manifest.packed
    header = m.encode(m.ManifestPart(manifest.digest, len(packed)))
    for at in range(0, len(packed), MAX_BODY_BYTES):
        link.send(header, memoryview(packed)[at : at + MAX_BODY_BYTES])


def receive_manifest(link: Link, order: FetchOrder) -> Manifest:
    """Receive and verify the manifest that was requested with `Begin`.

    :raises LinkBroken: if the peer refuses or disconnects.
    :raises Wrong: if the manifest is invalid or belongs to another image.
    """
    packed, most = bytearray(), 2 * most_bytes(order.size_bytes)  # compression can add overhead
    while (frame := link.receive()) is not None:
        part = m.from_serving(frame[0])
        if isinstance(part, m.Refuse):
            raise LinkBroken(part.said)
        if not isinstance(part, m.ManifestPart):
            raise Wrong("the peer sent no manifest")
        packed += frame[1]
        if len(packed) > most:
            raise Wrong(f"the peer sent an invalid manifest: longer than {most} bytes")
        if len(packed) >= part.total_bytes:
            return _checked(packed, part.digest, order)
    raise LinkBroken("the peer closed the connection before sending the complete manifest")


def _checked(packed: bytearray, digest: str, order: FetchOrder) -> Manifest:
    try:
        manifest = unpack(bytes(packed), order.manifest_digest or digest, order.size_bytes)
    except BlixardError as error:
        raise Wrong(f"the peer sent an invalid manifest: {error}") from error
    if (manifest.sha256, manifest.size_bytes) != (order.sha256, order.size_bytes):
        raise Wrong("the peer sent the manifest of another image")
    return manifest
