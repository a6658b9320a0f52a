"""Applies the patches received over a slow link to reconstruct chunks."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from blixard.dataplane.channel.ports import LinkBroken
from blixard.images.blobs.serving import Stored, open_stored
from blixard.images.download.delta import MOST_REFERENCES, BadPatch, apply_patch, workers
from blixard.images.download.delta_sources import Contents, contents_of
from blixard.images.download.qcow2_clusters import MOST_CLUSTER_BYTES, pack, packer
from blixard.images.formats.manifest import Manifest
from blixard.images.swarm import messages as m
from blixard.model.errors import BlixardError

_LEAST_PART_BYTES = 512
"""The minimum average part size, so that a short message cannot cause hours of work."""


class Patched:
    """Reconstructs chunks from patches for one incoming image.

    `is_used` is true once any patch has arrived. The network is then known to be slow, so new links
    request patches from the start. `packer` is the zlib fingerprint to send in `Alike`.

    :param alike: the stored images that patches may refer to.
    """

    def __init__(self, root: Path, manifest: Manifest, alike: Sequence[str]) -> None:
        self.alike = tuple(alike)
        self.packer = packer()
        self.is_used = False
        self._root = root
        self._manifest = manifest
        self._opened: dict[str, tuple[Stored, Contents]] = {}
        self._lock = threading.Lock()
        self._pool = workers()

    def chunks(self, chosen: Sequence[int], message: m.Patches, body: memoryview) -> bytes:
        """Return the verified chunks of a message, concatenated.

        :param chosen: the indexes of the chunks.
        :raises BadPatch: if the peer sent invalid data.
        :raises LinkBroken: if this node may be at fault, because its base image is damaged or its
            zlib compresses differently. That base, or recompression, is not offered again.
        """
        expected = sum(map(self._manifest.length, chosen))
        if sum(part.length for part in message.parts) != expected:
            raise BadPatch(
                f"the patch does not produce the {expected} bytes of {len(chosen)} chunks"
            )
        if len(message.parts) > 3 * len(chosen) + expected // _LEAST_PART_BYTES:
            raise BadPatch(
                f"the patch has too many parts ({len(message.parts)}) for {expected} bytes"
            )
        self.is_used = True
        try:
            whole = self._joined(message, body)
            self._verify(chosen, whole)
        except BadPatch:
            self._check(message)
            raise
        return whole

    def close(self) -> None:
        """Close the base images."""
        self._pool.shutdown()
        for stored, _ in self._opened.values():
            stored.close()

    def _joined(self, message: m.Patches, body: memoryview) -> bytes:
        starts = itertools.accumulate((part.patch_bytes for part in message.parts), initial=0)

        def applied(part: m.Part, start: int) -> bytes:
            patch = body[start : start + part.patch_bytes]
            return self._applied(part, patch, message.base)

        return b"".join(self._pool.map(applied, message.parts, starts))

    def _applied(self, part: m.Part, patch: memoryview, base: str) -> bytes:
        if not 0 <= part.content_bytes <= max(MOST_CLUSTER_BYTES, self._manifest.chunk_bytes):
            raise BadPatch(
                f"the patch has a part with an invalid size of {part.content_bytes} bytes"
            )
        content = apply_patch(patch, self._reference(base, part.references), part.content_bytes)
        return pack(content)[part.start : part.stop] if part.stop else content

    def _verify(self, chosen: Sequence[int], whole: bytes) -> None:
        view, start = memoryview(whole), 0
        for chunk in chosen:
            stop = start + self._manifest.length(chunk)
            if not self._manifest.matches(chunk, view[start:stop]):
                raise BadPatch(f"the patched data does not match chunk {chunk}")
            start = stop

    def _reference(self, base: str, references: tuple[int, ...]) -> bytes:
        if not references:
            return b""
        contents = self._open(base)
        if len(references) > MOST_REFERENCES or not all(
            0 <= number < contents.count for number in references
        ):
            raise BadPatch(
                f"the patch has invalid references to parts {references} of image {base}"
            )
        try:
            return b"".join(map(contents.read, references))
        except OSError as error:
            raise self._lost(base, str(error)) from error

    def _open(self, base: str) -> Contents:
        with self._lock:
            if base not in self._opened:
                if base not in self.alike:
                    raise BadPatch(
                        f"the patch refers to image {base[:64]!r}, which was not offered as a base"
                    )
                try:
                    with ExitStack() as on_failure:
                        stored = on_failure.enter_context(closing(open_stored(self._root, base)))
                        self._opened[base] = stored, contents_of(stored.manifest, stored.fileno())
                        on_failure.pop_all()
                except (BlixardError, OSError) as error:
                    raise self._lost(base, str(error)) from error
            return self._opened[base][1]

    def _check(self, message: m.Patches) -> None:
        """Raise LinkBroken if this node, not the peer, may have caused a patch to fail."""
        if self.packer and any(part.stop for part in message.parts):
            self.packer = 0
            raise LinkBroken("this node compresses the image's clusters differently than the peer")
        if message.base in self._opened:
            contents = self._opened[message.base][1]
            for number in {number for part in message.parts for number in part.references}:
                if 0 <= number < contents.count and not contents.is_sound(number):
                    raise self._lost(message.base, f"part {number} may have changed")

    def _lost(self, base: str, why: str) -> LinkBroken:
        self.alike = tuple(sha256 for sha256 in self.alike if sha256 != base)
        return LinkBroken(f"image {base} on this node cannot be used as a patch base: {why}")
