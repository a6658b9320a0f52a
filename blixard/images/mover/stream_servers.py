"""Runs the NBD servers through which guests read images that are still being fetched.

The servers run in the mover, the helper process that transfers images.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from blixard.images.mover import messages as m
from blixard.images.streaming.nbd_server import NbdServer
from blixard.images.streaming.reader import StreamReader
from blixard.images.swarm.engine import Swarm
from blixard.model.errors import BlixardError, Code


class StreamServers:
    """Executes the daemon's commands for NBD exports. Used only by the mover's main thread.

    :param send: sends an answer to the daemon, from any thread.
    """

    def __init__(self, swarm: Swarm, send: Callable[[m.ToDaemon], None]) -> None:
        self._swarm = swarm
        self._send = send
        self._streams: dict[int, tuple[StreamReader, NbdServer]] = {}

    @property
    def is_idle(self) -> bool:
        """Whether no export is being served."""
        return not self._streams

    def handle(self, message: m.StreamCommand, fds: list[int]) -> None:
        """Execute a command without blocking."""
        match message:
            case m.OpenStream():
                reader = StreamReader(self._swarm, message.order)
                server = NbdServer(fds[0], reader)
                self._streams[message.stream] = reader, server
            case m.CheckStream() if message.stream not in self._streams:
                self._send(m.StreamChecked(call=message.call, code=Code.UNAVAILABLE))
            case m.CheckStream():
                arguments = (self._streams[message.stream][0], message)
                threading.Thread(target=self._check, args=arguments, daemon=True).start()
            case m.GetTrace():
                known = self._streams.get(message.stream)
                runs = () if known is None else known[0].boot_trace()
                self._send(m.Trace(call=message.call, runs=runs))
            case m.CloseStream() if message.stream in self._streams:
                reader, server = self._streams.pop(message.stream)
                server.close()
                reader.close()

    def _check(self, reader: StreamReader, message: m.CheckStream) -> None:
        try:
            reader.check(message.seconds)
            answer = m.StreamChecked(call=message.call)
        except BlixardError as error:
            answer = m.StreamChecked(call=message.call, code=error.code, message=error.message)
        except OSError as error:
            reason = f"cannot read the image: {error}"
            answer = m.StreamChecked(call=message.call, code=Code.UNAVAILABLE, message=reason)
        self._send(answer)
