"""Sends and receives an image's manifest (its chunk digests) at the start of a transfer."""

from __future__ import annotations

from blixard.dataplane.channel.ports import MAX_BODY_BYTES, Link, LinkBrokenError
from blixard.images.formats.manifest import Manifest, decompress, max_manifest_bytes
from blixard.images.ports import FetchOrder
from blixard.images.swarm import messages as m
from blixard.model.errors import BlixardError


class InvalidPeerDataError(Exception):
    """A peer sent invalid or unrequested data."""


def send_manifest(link: Link, manifest: Manifest) -> None:
    """Send the manifest that the peer requested in its first message, `Begin`.

    :raises LinkBrokenError: if the link has ended.
    """
    compressed = manifest.compressed
    header = m.encode(m.ManifestPart(manifest.digest, len(compressed)))
    for offset in range(0, len(compressed), MAX_BODY_BYTES):
        link.send(header, memoryview(compressed)[offset : offset + MAX_BODY_BYTES])


def receive_manifest(link: Link, order: FetchOrder) -> Manifest:
    """Receive and verify the manifest that was requested with `Begin`.

    :raises LinkBrokenError: if the peer refuses or disconnects.
    :raises InvalidPeerDataError: if the manifest is invalid or belongs to another image.
    """
    # The limit is doubled because compression can add overhead.
    compressed, max_bytes = bytearray(), 2 * max_manifest_bytes(order.size_bytes)
    while (frame := link.receive()) is not None:
        part = m.decode_from_server(frame[0])
        if isinstance(part, m.Refuse):
            raise LinkBrokenError(part.printable_reason)
        if not isinstance(part, m.ManifestPart):
            raise InvalidPeerDataError("the peer sent no manifest")
        compressed += frame[1]
        if len(compressed) > max_bytes:
            raise InvalidPeerDataError(
                f"the peer sent an invalid manifest: longer than {max_bytes} bytes"
            )
        if len(compressed) >= part.total_bytes:
            return _verify_manifest(compressed, part.digest, order)
    raise LinkBrokenError("the peer closed the connection before sending the complete manifest")


def _verify_manifest(packed: bytearray, digest: str, order: FetchOrder) -> Manifest:
    try:
        manifest = decompress(bytes(packed), order.manifest_digest or digest, order.size_bytes)
    except BlixardError as error:
        raise InvalidPeerDataError(f"the peer sent an invalid manifest: {error}") from error
    if (manifest.sha256, manifest.size_bytes) != (order.sha256, order.size_bytes):
        raise InvalidPeerDataError("the peer sent the manifest of another image")
    return manifest
