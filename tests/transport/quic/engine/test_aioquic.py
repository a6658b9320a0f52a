"""What stands in the place of aioquic's own functions: has a new version changed those?

Patch releases of aioquic may be installed without one of ours, for the sake of their security.
Where this fails, compare what aioquic changed with what stands in its place, and mend that; then
the new digest goes into the table.
"""

from __future__ import annotations

import ast
import inspect
import textwrap
import zlib
from collections.abc import Callable
from typing import Any

from aioquic.quic.connection import QuicConnection
from aioquic.quic.packet_builder import QuicPacketBuilder
from aioquic.quic.stream import QuicStreamSender

from blixard.transport.quic.engine.core import CoreConnection

GONE_AROUND = (
    QuicConnection._write_application,
    QuicPacketBuilder._end_packet,
    QuicStreamSender.get_frame,
    QuicStreamSender.on_data_delivery,
    QuicStreamSender.write,
)
"""`bulk` and `format_summary` do what these do, without calling them."""

DIGESTS = {
    "QuicConnection.__init__": 2532416468,
    "QuicConnection._initialize": 4225989292,
    "QuicConnection._replenish_connection_ids": 563456742,
    "QuicConnection._write_application": 3039913229,
    "QuicConnection._write_connection_limits": 2447043720,
    "QuicConnection._write_stream_frame": 818880245,
    "QuicConnection._write_stream_limits": 1706200771,
    "QuicConnection.datagrams_to_send": 188896659,
    "QuicConnection.receive_datagram": 1802306049,
    "QuicConnection.send_stream_data": 1532810552,
    "QuicPacketBuilder._end_packet": 4077918903,
    "QuicStreamSender.get_frame": 4266350950,
    "QuicStreamSender.on_data_delivery": 522803832,
    "QuicStreamSender.write": 325790097,
}


def replaced() -> set[Callable[..., Any]]:
    """The functions of aioquic's connection that ours has too."""
    ours = inspect.getmro(CoreConnection)
    names = {name for one in ours[: ours.index(QuicConnection)] for name in vars(one)}
    functions = (vars(QuicConnection).get(name) for name in names)
    return {one for one in functions if inspect.isfunction(one)}


def digest(function: Callable[..., Any]) -> int:
    """A number for what a function does: comments and its docstring do not count."""
    source = textwrap.dedent(inspect.getsource(function))
    lines = source.splitlines()
    first = ast.parse(source).body[0].body[0]  # type: ignore[attr-defined] # a function has one
    if isinstance(first, ast.Expr) and isinstance(first.value, ast.Constant):
        del lines[first.lineno - 1 : first.end_lineno]
    code = [line for line in lines if line.strip() and not line.lstrip().startswith("#")]
    return zlib.crc32("\n".join(code).encode())


def test_what_is_replaced_is_what_it_was() -> None:
    assert {one.__qualname__: digest(one) for one in {*GONE_AROUND, *replaced()}} == DIGESTS
