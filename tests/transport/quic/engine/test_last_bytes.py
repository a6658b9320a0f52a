"""Whoever writes the last of a stream hears when it has arrived, whatever else comes meanwhile."""

from __future__ import annotations

from tests.transport.quic.engine.harness import ALPNS, SERVER, Heard, calling, opened, serving

ROUNDS = 100
LENGTH = 100_000


class Thanks(Heard):
    """Answers once it has all."""

    def on_data(self, data: bytes, end: bool) -> None:
        super().on_data(data, end)
        if end:
            self.stream.write(b"thanks", end=True)


async def test_an_answer_does_not_hide_that_all_has_arrived() -> None:
    """It comes with the last acknowledgement, and is told first."""
    async with serving(make=Thanks) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        waited = 0
        for _ in range(ROUNDS):
            reader = opened(connection)
            if not reader.stream.write(bytes(LENGTH), end=True):
                waited += 1
                await reader.until(lambda it: it.writables > 0)
            await reader.until(lambda it: it.ended)
        assert waited == ROUNDS
