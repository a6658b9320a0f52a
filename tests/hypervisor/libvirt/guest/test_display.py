"""A display's file descriptor always has exactly one owner, which closes it."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.libvirt.guest.display import DescriptorHandoff, LibvirtDisplay


@pytest.fixture
def ends() -> Iterator[tuple[int, socket.socket]]:
    ours, theirs = socket.socketpair()
    with theirs:
        yield ours.detach(), theirs


def is_open(descriptor: int) -> bool:
    try:
        os.fstat(descriptor)
    except OSError:
        return False
    return True


def test_descriptor_put_after_abandon_is_closed(ends: tuple[int, socket.socket]) -> None:
    handoff = DescriptorHandoff()
    handoff.abandon()
    handoff.put(ends[0])
    assert not is_open(ends[0])


def test_abandon_closes_an_unclaimed_descriptor(ends: tuple[int, socket.socket]) -> None:
    handoff = DescriptorHandoff()
    handoff.put(ends[0])
    handoff.abandon()
    handoff.abandon()
    assert not is_open(ends[0])


async def test_taken_descriptor_belongs_to_the_display(ends: tuple[int, socket.socket]) -> None:
    handoff = DescriptorHandoff()
    handoff.put(ends[0])
    display = await LibvirtDisplay.from_descriptor(handoff.take())
    handoff.abandon()
    ends[1].sendall(b"RFB")
    assert await display.read() == b"RFB"
    await display.write(b"yes")
    assert ends[1].recv(3) == b"yes"
    ends[1].close()
    assert await display.read() == b""
    await display.close()
    assert not is_open(ends[0])


async def test_descriptor_that_is_not_a_socket_is_refused_and_closed() -> None:
    read, write = os.pipe()
    os.close(write)
    with pytest.raises(OSError):
        await LibvirtDisplay.from_descriptor(read)
    assert not is_open(read)
