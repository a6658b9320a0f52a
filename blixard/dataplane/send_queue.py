"""Limits the unsent data in the TCP sockets that carry a live migration's memory.

QEMU counts data as sent once a socket has accepted it. The link must send what is still queued at
the switchover while the guest is paused. See docs/design/migration.md#send-queues.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence

from blixard import syscalls

QUEUE_MICROSECONDS = 25_000
"""Half of the initial downtime limit. A sender that is delayed for longer leaves the link idle."""
UNSENT_BYTES_MIN = 16 * 1024
UNSENT_BYTES_MAX = 2**31 - 1
_TCP_INFO = struct.Struct("=120xQ40xQ")  # tcpi_bytes_acked and tcpi_busy_time of linux/tcp.h


def unsent_limit(delivered_bytes: int, busy_microseconds: int) -> int:
    """Return how many bytes a connection with these counters sends in `QUEUE_MICROSECONDS`."""
    limit = delivered_bytes * QUEUE_MICROSECONDS // max(1, busy_microseconds)
    return min(max(limit, UNSENT_BYTES_MIN), UNSENT_BYTES_MAX)


def limit_unsent(connections: Sequence[socket.socket], *, bytes_min: int = 0) -> int:
    """Set TCP_NOTSENT_LOWAT from the connections' mean rate, and return the limit. Raises OSError.

    Unlike a smaller send buffer, the option does not limit the data in flight on a long path.
    """
    tcp = socket.IPPROTO_TCP
    counters = [
        _TCP_INFO.unpack(connection.getsockopt(tcp, socket.TCP_INFO, _TCP_INFO.size))
        for connection in connections
    ]
    limit = unsent_limit(sum(sent for sent, _ in counters), sum(busy for _, busy in counters))
    limit = max(limit, bytes_min)
    for connection in connections:
        connection.setsockopt(tcp, syscalls.TCP_NOTSENT_LOWAT, limit)
    return limit
