"""Reading the host's neighbour table, from netlink messages and from the real kernel."""

from __future__ import annotations

import asyncio
import ipaddress
import os
import struct
import subprocess
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.hypervisor.networks.neighbours import (
    Neighbour,
    NeighbourWatch,
    parse_entries,
    read_neighbours,
)

MAC, STALE, FAILED = "52:54:00:aa:bb:cc", 0x04, 0x20
INTERFACE = f"bxn{os.getpid() % 1_000_000}"


def message(address: str, *, mac: str = MAC, state: int = STALE, kind: int = 28) -> bytes:
    packed = ipaddress.ip_address(address).packed
    hardware = bytes.fromhex(mac.replace(":", ""))
    body = struct.pack("=BxxxiHBB", 2, 7, state, 0, 1)
    for number, value in ((1, packed), (2, hardware)):
        padding = b"\0" * (-len(value) % 4)
        body += struct.pack("=HH", 4 + len(value), number) + value + padding
    return struct.pack("=IHHII", 16 + len(body), kind, 0, 1, 0) + body


def test_valid_entries_are_parsed_in_order_and_others_are_skipped() -> None:
    data = (
        message("10.0.0.7")
        + message("10.0.0.8", state=FAILED)
        + message("fe80::1")
        + message("ff02::1")
        + message("10.0.0.9", kind=16)
        + message("2001:db8::7")
    )
    assert list(parse_entries(data)) == [Neighbour(MAC, "10.0.0.7"), Neighbour(MAC, "2001:db8::7")]


@given(st.binary(max_size=200), st.integers(0, 80))
def test_parser_accepts_arbitrary_bytes(noise: bytes, cut: int) -> None:
    list(parse_entries(noise))
    list(parse_entries(message("10.0.0.7")[:cut] + noise))


@pytest.fixture
def interface() -> Iterator[str]:
    try:
        ip("link", "add", INTERFACE, "type", "bridge")
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"no bridge can be made here: {getattr(error, 'stderr', error)}")
    try:
        ip("link", "set", INTERFACE, "up")
        yield INTERFACE
    finally:
        ip("link", "delete", INTERFACE)


def ip(*arguments: str) -> None:
    subprocess.run(("ip", *arguments), check=True, capture_output=True, text=True)


async def test_kernel_table_is_read_and_watched(interface: str) -> None:
    seen: asyncio.Queue[str] = asyncio.Queue()
    watch = NeighbourWatch(seen.put_nowait)
    watch.open()
    try:
        assert MAC not in read_neighbours()
        for address in ("10.219.0.7", "2001:db8:219::7"):
            entry = ("neigh", "replace", address, "lladdr", MAC, "dev", interface)
            await asyncio.to_thread(ip, *entry, "nud", "reachable")
            async with asyncio.timeout(60):
                while await seen.get() != MAC:
                    pass
        assert read_neighbours()[MAC] == ("10.219.0.7", "2001:db8:219::7")
    finally:
        watch.close()
    watch.close()
    await asyncio.to_thread(ip, "neigh", "flush", "dev", interface)
    assert MAC not in read_neighbours()
