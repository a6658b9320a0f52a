"""Measures the rate of the link to another node, with a short burst on a probe's connection.

The speed that a network interface reports says nothing about slower links further along the path,
or about traffic shaping. A stopwatch would measure the two daemons on a fast link. The kernel,
however, records how long a connection waited for the network alone.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import suppress
from typing import NamedTuple

from blixard.model.volume import MIB

BURST_BYTES = 16 * MIB
BURST_SECONDS = 0.25
"""The burst ends at whichever limit it reaches first."""
_WAIT_MICROSECONDS_MIN = 20_000
"""The kernel counts in ticks of up to 10 ms, so a shorter wait gives no usable rate."""
_CHUNK_BYTES = 256 * 1024
# tcpi_bytes_acked, tcpi_busy_time, tcpi_rwnd_limited and tcpi_sndbuf_limited of linux/tcp.h
_TCP_INFO = struct.Struct("=120xQ40xQQQ")
_SO_RCVBUFFORCE = 33  # missing from the module socket
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # struct linger


class _Counters(NamedTuple):
    delivered_bytes: int
    network_microseconds: int


async def measure(writer: asyncio.StreamWriter) -> int:
    """Return the link's rate in MiB/s; 0 if it is too high to measure, or if the burst fails.

    This function closes the connection.
    """
    connection = writer.get_extra_info("socket")
    if connection is None:  # the target has already closed the connection
        return 0
    try:
        # Otherwise the rest of the burst would compete with the migration for the link.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        # BBR would pace the burst at the rate that the daemon happened to write first.
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"reno")
        before, chunk = _read_counters(connection), bytes(_CHUNK_BYTES)
        with suppress(TimeoutError):
            async with asyncio.timeout(BURST_SECONDS):
                for _ in range(BURST_BYTES // _CHUNK_BYTES):
                    writer.write(chunk)
                    await writer.drain()
                    await asyncio.sleep(0)  # `drain` does not yield while the link keeps up
        after = _read_counters(connection)
    except OSError:
        return 0
    finally:
        writer.transport.abort()
    waited = after.network_microseconds - before.network_microseconds
    if waited < _WAIT_MICROSECONDS_MIN:
        return 0
    return max(1, (after.delivered_bytes - before.delivered_bytes) * 1_000_000 // waited // MIB)


def make_room_for_burst(listener: socket.socket) -> None:
    """On the target, let the kernel acknowledge a whole burst even if the daemon is slow to read.

    Otherwise a fast link to a busy host would look slow.
    """
    with suppress(PermissionError):
        listener.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 2 * BURST_BYTES)


async def discard_burst(reader: asyncio.StreamReader) -> None:
    """On the target, read until the source closes the connection."""
    with suppress(OSError):
        while await reader.read(BURST_BYTES):
            pass


def _read_counters(connection: socket.socket) -> _Counters:
    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    delivered, busy, receiver_limited, sender_limited = _TCP_INFO.unpack(info)
    return _Counters(delivered, busy - receiver_limited - sender_limited)
