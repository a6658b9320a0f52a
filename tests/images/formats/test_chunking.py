from __future__ import annotations

import hashlib

from hypothesis import given
from hypothesis import strategies as st

from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import chunk_digest

CHUNK = 4096
LENGTHS = st.integers(0, 3 * CHUNK) | st.sampled_from([CHUNK, 5 * CHUNK])


@given(st.lists(st.tuples(st.booleans(), LENGTHS), max_size=8))
def test_digests_do_not_depend_on_how_the_input_is_split(parts: list[tuple[bool, int]]) -> None:
    chunker, content = Chunker(CHUNK), b""
    for number, (zeros, length) in enumerate(parts, start=1):
        if zeros:
            chunker.feed_zeros(length)
            content += bytes(length)
        else:
            chunker.feed(bytes([number]) * length)
            content += bytes([number]) * length
    manifest = chunker.finish(hashlib.sha256(content).hexdigest())
    assert manifest.size_bytes == len(content)
    assert manifest.digests == b"".join(
        chunk_digest(content[at : at + CHUNK]) for at in range(0, len(content), CHUNK)
    )
