"""A writer is notified when the end of its stream is acknowledged, even if a reply arrives."""

from __future__ import annotations

from tests.transport.quic.engine.harness import (
    ALPNS,
    SERVER,
    RecordingReader,
    calling,
    open_stream,
    serving,
)

ROUNDS = 100
LENGTH = 100_000


class ReplyAtEnd(RecordingReader):
    """Replies after the stream has ended."""

    def on_data(self, data: bytes, end: bool) -> None:
        super().on_data(data, end)
        if end:
            self.stream.write(b"thanks", end=True)


async def test_reply_does_not_suppress_the_writable_callback() -> None:
    """The reply arrives with the last acknowledgement, and its callback runs first."""
    async with serving(make=ReplyAtEnd) as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        waited = 0
        for _ in range(ROUNDS):
            reader = open_stream(connection)
            if not reader.stream.write(bytes(LENGTH), end=True):
                waited += 1
                await reader.until(lambda state: state.writables > 0)
            await reader.until(lambda state: state.ended)
        assert waited == ROUNDS
