"""A base image that cannot be read is closed and no longer offered."""

from __future__ import annotations

import errno
import os
from contextlib import closing

import pytest

from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.images.blobs.serving import open_stored
from blixard.images.store import ImageStore
from blixard.images.swarm import patch_decoder
from tests.images.test_store import put
from tests.support.descriptors import open_files


async def test_a_read_error_in_the_base_image_leaks_no_descriptor(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*arguments: object) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    base = (await put(store, b"base" * 1000)).sha256
    with closing(open_stored(store.root, base)) as stored:
        manifest = stored.manifest
    monkeypatch.setattr(patch_decoder, "open_delta_source", fail)
    with closing(patch_decoder.PatchDecoder(store.root, manifest, [base])) as patches:
        with pytest.raises(LinkBrokenError, match=os.strerror(errno.EIO)):
            patches._open(base)
        assert patches.bases == ()
    assert str(store.path(base)) not in open_files()
