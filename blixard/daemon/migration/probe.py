"""Tests whether the source of a migration can reach the target's ports for native TLS.

QEMU would wait for minutes if a firewall drops its packets. So before each migration, the target's
daemon briefly listens on the ports, and the source's daemon connects to them. Both daemons
authenticate with their node certificates. The source may then measure the link on that connection.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress
from typing import NamedTuple

from blixard.daemon.migration import link_rate
from blixard.dataplane.channel.identity import Peer, TlsContexts, peer_uri

CONNECT_SECONDS = 2.0
"""The timeout of a probe, which is long enough for TCP to retransmit a lost packet.

If a firewall drops the probe, the migration is delayed by this time.
"""
LISTEN_SECONDS = 5.0
_END = b"\n"


class ProbeResult(NamedTuple):
    """The result for one port.

    :param problem: '' if QEMU can use the port. A problem is worded to follow the name of the
        source node, as in "cannot connect to ...".
    :param link_rate: the result of `link_rate.measure`; 0 if the link was not measured.
    """

    problem: str = ""
    link_rate: int = 0


async def answer(listeners: Sequence[socket.socket], contexts: TlsContexts, source: Peer) -> None:
    """Answer one probe from `source` on each listening socket, and close the sockets."""
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(LISTEN_SECONDS), asyncio.TaskGroup() as group:
                for listener in listeners:
                    group.create_task(_answer(listener, contexts, source))
    finally:
        for listener in listeners:
            listener.close()


async def _answer(listener: socket.socket, contexts: TlsContexts, source: Peer) -> None:
    accepted = asyncio.Queue[tuple[asyncio.StreamReader, asyncio.StreamWriter]](1)

    def on_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if peer_uri(writer.get_extra_info("ssl_object")) == source.uri and server.is_serving():
            server.close()  # before the reply, so that the port is free when QEMU needs it
            writer.write(_reply(*writer.get_extra_info("sockname")[:2]))
            accepted.put_nowait((reader, writer))
        else:
            writer.close()

    link_rate.make_room_for_burst(listener)
    server = await asyncio.start_server(
        on_connection,
        sock=listener,
        ssl=contexts.server,
        ssl_handshake_timeout=CONNECT_SECONDS,
        start_serving=False,
    )
    try:
        await server.start_serving()
        reader, writer = await accepted.get()
        with closing(writer):
            await link_rate.discard_burst(reader)
    finally:
        server.close()


async def probe_port(
    address: str, port: int, contexts: TlsContexts, target: Peer, *, measure_link: bool = False
) -> ProbeResult:
    """Probe a port, and optionally measure the link."""
    try:
        with ExitStack() as stack:
            async with asyncio.timeout(CONNECT_SECONDS):
                reader, writer = await asyncio.open_connection(
                    address, port, ssl=contexts.client, server_hostname=target.host
                )
                stack.callback(writer.close)
                reply = await reader.readuntil(_END)
            rate = await link_rate.measure(writer) if measure_link else 0
    except TimeoutError:
        cause = f"no response within {CONNECT_SECONDS:g} s"
    except ConnectionRefusedError:
        cause = "connection refused"
    except (EOFError, asyncio.LimitOverrunError):
        cause = "the probe was not accepted"
    except OSError as error:
        cause = str(error)
    else:
        # libvirt makes the target's QEMU listen on the address to which the source connects, so
        # that address must be local to the target. With NAT, the reply has a different address.
        if reply == _reply(address, port):
            return ProbeResult(link_rate=rate)
        return ProbeResult(f"reaches {target.name} only through address translation (NAT)")
    return ProbeResult(
        f"cannot connect to port {port} of {target.name} ({cause}): open the ports of "
        "migration.native_ports between the nodes"
    )


def _reply(address: str, port: int) -> bytes:
    """Return the reply to a probe that has arrived at this address and port."""
    return f"{address.removeprefix('::ffff:')} {port}".encode() + _END
