"""Image requests and replies from other nodes are validated."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Any

import msgspec
import pytest

from blixard.daemon.images.transport import ImageRequestHandler, PeerImageTransport
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.model.transfer import Carrier

OTHER = MemberRecord(name="n2", id=2, role=MemberRole.VOTER, address="127.0.0.1:7002")
SHA = "0" * 64


class FixedReplyPeer:
    """Acts as both the peer streams and a single stream, and always returns the same reply."""

    target = "n2"
    is_superseded = False

    def __init__(self, answer: bytes) -> None:
        self._answer = answer

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> FixedReplyPeer:
        return self

    def reset_backoff(self, member: int, purpose: str) -> None: ...

    async def wait_accepted(self) -> None: ...

    async def read(self) -> bytes:
        return self._answer

    async def write(self, frame: bytes) -> None: ...

    def check(self) -> None: ...

    async def finish(self) -> None: ...

    def close(self) -> None: ...


async def request_channel(answer: bytes) -> object:
    transport = PeerImageTransport(
        "c", lambda _: [(Carrier.GRPC, FixedReplyPeer(answer))], lambda _: OTHER
    )
    return await transport.request_channel("n2", SHA)


@pytest.mark.parametrize(
    "answer",
    [b"", b"nonsense", ["", 70_000, b""], ["a" * 64 + ".example", 7003, b""], ["", -1, b""]],
)
async def test_invalid_channel_offer_is_reported_as_unavailable(answer: Any) -> None:
    data = answer if isinstance(answer, bytes) else msgspec.msgpack.encode(answer)
    with pytest.raises(BlixardError) as caught:
        await request_channel(data)
    assert caught.value.code is Code.UNAVAILABLE


async def test_valid_channel_offer_is_accepted() -> None:
    assert await request_channel(msgspec.msgpack.encode(["", 0, b""])) is None, (
        "the node offers no data channel"
    )
    offer: Any = await request_channel(msgspec.msgpack.encode(["", 7003, b"t"]))
    assert (offer.host, offer.port, offer.ticket) == ("127.0.0.1", 7003, b"t")


@pytest.mark.parametrize("wanted", [b"nonsense", ["../../etc", "lane"], ["0" * 500_000, "lane"]])
async def test_invalid_request_is_refused(wanted: Any) -> None:
    async def frames() -> AsyncIterator[bytes]:
        yield wanted if isinstance(wanted, bytes) else msgspec.msgpack.encode(wanted)

    store: Any = None  # never used
    handler = ImageRequestHandler("c", store, host="", member=lambda _: OTHER)
    with pytest.raises(BlixardError) as caught:
        await anext(handler.serve_request(2, frames()))
    assert caught.value.code is Code.INVALID_ARGUMENT
