"""Reconstructs an image's chunks from the delta patches that a peer sends over a slow link.

A patch refers to a base image: a similar image that both nodes have stored. For a compressed qcow2
image, a patch yields a decompressed cluster, which this node must recompress to exactly the
original bytes.
"""

from __future__ import annotations

import itertools
import threading
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.images.blobs.serving import ServedImage, open_stored
from blixard.images.download.delta import (
    REFERENCES_MAX,
    BadPatchError,
    apply_patch,
    new_worker_pool,
)
from blixard.images.download.delta_sources import DeltaSource, open_delta_source
from blixard.images.download.qcow2_clusters import (
    CLUSTER_BYTES_MAX,
    compress_cluster,
    zlib_fingerprint,
)
from blixard.images.formats.manifest import Manifest
from blixard.images.swarm import messages as m
from blixard.model.errors import BlixardError

_PART_BYTES_MIN = 512
"""The patches in one message must yield at least about this many bytes each, on average.

Without this limit, a short message with very many patches could cause hours of work.
"""


class PatchDecoder:
    """Reconstructs chunks from patches for one incoming image.

    `is_used` is true once any patch has arrived. The network is then known to be slow, so new links
    request patches from the start. `zlib_fingerprint` identifies this node's zlib to peers, and
    becomes 0 once recompression has failed. Peers on new links then send no patches that need
    recompression.

    :param bases: the stored images that patches may refer to.
    """

    def __init__(self, root: Path, manifest: Manifest, bases: Sequence[str]) -> None:
        self.bases = tuple(bases)
        self.zlib_fingerprint = zlib_fingerprint()
        self.is_used = False
        self._root = root
        self._manifest = manifest
        self._open_bases: dict[str, tuple[ServedImage, DeltaSource]] = {}
        self._lock = threading.Lock()
        self._pool = new_worker_pool()

    def decode(self, chunk_indexes: Sequence[int], message: m.Patches, body: memoryview) -> bytes:
        """Return the verified chunks of a message, concatenated.

        :param chunk_indexes: the indexes of the chunks.
        :raises BadPatchError: if the peer sent invalid data.
        :raises LinkBrokenError: if this node may be at fault, because its base image is damaged or
            its zlib compresses differently. This node then stops offering that base image, or stops
            offering to recompress.
        """
        expected = sum(map(self._manifest.length, chunk_indexes))
        if sum(part.length for part in message.parts) != expected:
            raise BadPatchError(
                f"the patch does not produce the {expected} bytes of {len(chunk_indexes)} chunks"
            )
        if len(message.parts) > 3 * len(chunk_indexes) + expected // _PART_BYTES_MIN:
            raise BadPatchError(
                f"the patch has too many parts ({len(message.parts)}) for {expected} bytes"
            )
        self.is_used = True
        try:
            data = self._apply_all(message, body)
            self._verify(chunk_indexes, data)
        except BadPatchError:
            self._check_local_cause(message)
            raise
        return data

    def close(self) -> None:
        """Close the base images."""
        self._pool.shutdown()
        for stored, _ in self._open_bases.values():
            stored.close()

    def _apply_all(self, message: m.Patches, body: memoryview) -> bytes:
        starts = itertools.accumulate((part.patch_bytes for part in message.parts), initial=0)

        def apply_at(part: m.PatchPart, start: int) -> bytes:
            patch = body[start : start + part.patch_bytes]
            return self._apply_part(part, patch, message.base)

        return b"".join(self._pool.map(apply_at, message.parts, starts))

    def _apply_part(self, part: m.PatchPart, patch: memoryview, base: str) -> bytes:
        if not 0 <= part.content_bytes <= max(CLUSTER_BYTES_MAX, self._manifest.chunk_bytes):
            raise BadPatchError(
                f"the patch has a part with an invalid size of {part.content_bytes} bytes"
            )
        content = apply_patch(patch, self._reference(base, part.references), part.content_bytes)
        return compress_cluster(content)[part.start : part.stop] if part.stop else content

    def _verify(self, chunk_indexes: Sequence[int], data: bytes) -> None:
        view, start = memoryview(data), 0
        for chunk in chunk_indexes:
            stop = start + self._manifest.length(chunk)
            if not self._manifest.matches(chunk, view[start:stop]):
                raise BadPatchError(f"the patched data does not match chunk {chunk}")
            start = stop

    def _reference(self, base: str, references: tuple[int, ...]) -> bytes:
        if not references:
            return b""
        source = self._open(base)
        if len(references) > REFERENCES_MAX or not all(
            0 <= number < source.count for number in references
        ):
            raise BadPatchError(
                f"the patch has invalid references to parts {references} of image {base}"
            )
        try:
            return b"".join(map(source.read, references))
        except OSError as error:
            raise self._unusable_base_error(base, str(error)) from error

    def _open(self, base: str) -> DeltaSource:
        with self._lock:
            if base not in self._open_bases:
                if base not in self.bases:
                    raise BadPatchError(
                        f"the patch refers to image {base[:64]!r}, which was not offered as a base"
                    )
                try:
                    with ExitStack() as on_failure:
                        stored = on_failure.enter_context(closing(open_stored(self._root, base)))
                        self._open_bases[base] = (
                            stored,
                            open_delta_source(stored.manifest, stored.fileno()),
                        )
                        on_failure.pop_all()
                except (BlixardError, OSError) as error:
                    raise self._unusable_base_error(base, str(error)) from error
            return self._open_bases[base][1]

    def _check_local_cause(self, message: m.Patches) -> None:
        """Raise LinkBrokenError if this node, not the peer, may have caused a patch to fail."""
        if self.zlib_fingerprint and any(part.stop for part in message.parts):
            self.zlib_fingerprint = 0
            raise LinkBrokenError(
                "this node compresses the image's clusters differently than the peer"
            )
        if message.base in self._open_bases:
            source = self._open_bases[message.base][1]
            for number in {number for part in message.parts for number in part.references}:
                if 0 <= number < source.count and not source.is_intact(number):
                    raise self._unusable_base_error(message.base, f"part {number} may have changed")

    def _unusable_base_error(self, base: str, reason: str) -> LinkBrokenError:
        self.bases = tuple(sha256 for sha256 in self.bases if sha256 != base)
        return LinkBrokenError(
            f"image {base} on this node cannot be used as a patch base: {reason}"
        )
