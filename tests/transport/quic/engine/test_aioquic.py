"""Detects changes in the aioquic functions that Blixard overrides or bypasses.

Users may install aioquic patch releases for security fixes without a Blixard release. If this test
fails, compare the upstream change with the replacement, update the replacement, and then record the
new digest in DIGESTS.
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

BYPASSED = (
    QuicConnection._write_application,
    QuicConnection._write_stream_frame,
    QuicPacketBuilder._end_packet,
    QuicStreamSender.get_frame,
    QuicStreamSender.on_data_delivery,
)
"""Functions that the engine reimplements instead of calling them."""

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
    "QuicPacketBuilder._end_packet": 4077918903,
    "QuicStreamSender.get_frame": 4266350950,
    "QuicStreamSender.on_data_delivery": 522803832,
}


def overridden() -> set[Callable[..., Any]]:
    """Return the methods of aioquic's connection class that CoreConnection overrides."""
    ours = inspect.getmro(CoreConnection)
    names = {name for entry in ours[: ours.index(QuicConnection)] for name in vars(entry)}
    functions = (vars(QuicConnection).get(name) for name in names)
    return {entry for entry in functions if inspect.isfunction(entry)}


def digest(function: Callable[..., Any]) -> int:
    """Return a checksum of a function's source, ignoring comments and the docstring."""
    source = textwrap.dedent(inspect.getsource(function))
    lines = source.splitlines()
    first = ast.parse(source).body[0].body[0]  # type: ignore[attr-defined] # always a function
    if isinstance(first, ast.Expr) and isinstance(first.value, ast.Constant):
        del lines[first.lineno - 1 : first.end_lineno]
    code = [line for line in lines if line.strip() and not line.lstrip().startswith("#")]
    return zlib.crc32("\n".join(code).encode())


def test_replaced_aioquic_functions_are_unchanged() -> None:
    assert {entry.__qualname__: digest(entry) for entry in {*BYPASSED, *overridden()}} == DIGESTS
