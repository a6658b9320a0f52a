"""A VM whose image name now has other content, which older versions allowed."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.state.replay_levels import IMAGE_NAMES_LEVEL
from tests.support.clusters.in_process_node import InProcessNode


async def test_apply_is_refused_if_the_image_name_now_has_other_content(
    node: InProcessNode,
) -> None:
    await node.apply("old", image="tiny:1")
    tiny = node.state.images["tiny:1"]
    old_rules = IMAGE_NAMES_LEVEL - 1
    for number, body in enumerate(
        (
            c.PutImage(image=replace(tiny, version="2")),
            c.DropImage(name="tiny", version="1"),
            c.PutImage(image=replace(tiny, sha256="ab" * 32)),
        )
    ):
        command = c.Command(level=old_rules, at_ms=number, proposer="n1", body=body)
        assert (await node.node.consensus.propose(c.encode(command))).code is None
    with pytest.raises(BlixardError, match="image tiny:1 had different content") as caught:
        await node.apply("old", image="tiny:1")
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "spec.image")
    assert not (await node.apply("old", image=f"sha256:{tiny.sha256}")).changed
    assert not (await node.apply("old")).changed
