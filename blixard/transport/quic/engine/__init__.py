"""A QUIC engine: aioquic's I/O-free connections under a driver that batches datagrams.

Start with `blixard.transport.quic.engine.engine`. A datagram passes from the socket
(`blixard.transport.quic.engine.udp`) through `blixard.transport.quic.engine.port` to its connection
(`blixard.transport.quic.engine.link`). See docs/design/transports.md#the-engine.
"""

from blixard.transport.quic.engine.engine import QuicEngine
from blixard.transport.quic.engine.settings import Settings

__all__ = ["QuicEngine", "Settings"]
