"""A tunnel offer from another node is validated before any connection is made."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.formats.tunnel_offer import TunnelOffer

OFFER = TunnelOffer(node="n2", operation="move-1", host="", port=7004, ticket=bytes(32))


@pytest.mark.parametrize("port", [0, -1, 65_536, 70_000])
def test_port_out_of_range_is_rejected(port: int) -> None:
    OFFER.check()
    replace(OFFER, port=65_535).check()
    with pytest.raises(BlixardError) as caught:
        replace(OFFER, port=port).check()
    assert caught.value.code is Code.UNAVAILABLE
