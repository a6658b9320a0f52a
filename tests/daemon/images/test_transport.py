"""What members say about images is not believed: it may make no sense."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Any

import msgspec
import pytest

from blixard.daemon.images.transport import ImageRequestHandler, PeerImageTransport
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRecord, MemberRole
from blixard.model.transfer import Carrier

OTHER = MemberRecord(name="n2", id=2, role=MemberRole.VOTER, address="127.0.0.1:7002")
SHA = "0" * 64


class Told:
    """Lines to a member, which is a line too, and answers everything alike."""

    target = "n2"
    is_superseded = False

    def __init__(self, answer: bytes) -> None:
        self._answer = answer

    def open(self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None) -> Told:
        return self

    def reset_backoff(self, member: int, purpose: str) -> None: ...

    async def wait_accepted(self) -> None: ...

    async def read(self) -> bytes:
        return self._answer

    async def write(self, frame: bytes) -> None: ...

    def check(self) -> None: ...

    async def finish(self) -> None: ...

    def close(self) -> None: ...


async def ask(answer: bytes) -> object:
    ways = PeerImageTransport("c", [(Carrier.GRPC, Told(answer))], lambda _: OTHER)
    return await ways.request_channel("n2", SHA)


@pytest.mark.parametrize(
    "answer",
    [b"", b"nonsense", ["", 70_000, b""], ["a" * 64 + ".example", 7003, b""], ["", -1, b""]],
)
async def test_an_offer_that_makes_no_sense_is_the_members_fault(answer: Any) -> None:
    data = answer if isinstance(answer, bytes) else msgspec.msgpack.encode(answer)
    with pytest.raises(BlixardError) as caught:
        await ask(data)
    assert caught.value.code is Code.UNAVAILABLE


async def test_a_good_offer_is_taken() -> None:
    assert await ask(msgspec.msgpack.encode(["", 0, b""])) is None, "it takes no lanes"
    offer: Any = await ask(msgspec.msgpack.encode(["", 7003, b"t"]))
    assert (offer.host, offer.port, offer.ticket) == ("127.0.0.1", 7003, b"t")


@pytest.mark.parametrize("wanted", [b"nonsense", ["../../etc", "lane"], ["0" * 500_000, "lane"]])
async def test_a_question_that_makes_no_sense_is_refused(wanted: Any) -> None:
    async def frames() -> AsyncIterator[bytes]:
        yield wanted if isinstance(wanted, bytes) else msgspec.msgpack.encode(wanted)

    keeper: Any = None  # it is not asked
    answers = ImageRequestHandler("c", keeper, host="", member=lambda _: OTHER)
    with pytest.raises(BlixardError) as caught:
        await anext(answers.serve_request(2, frames()))
    assert caught.value.code is Code.INVALID_ARGUMENT
