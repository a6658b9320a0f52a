"""Snapshots of a real guest, with the daemon killed while it takes or reverts to a snapshot."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.client.aio import AsyncClient
from blixard.model.vm import Power, SnapshotState, VmSpec, VmState, WaitCondition
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.stale_domains import virsh

# The tests build on each other, so they must run in the same leg.
pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

NAME = "e2e-snaps1"
SECONDS = 120.0


@pytest.fixture(scope="module")
def uuid(node: DaemonProcess, guest_image: Path) -> Iterator[str]:
    """A guest with a shell at its prompt."""
    with Client(endpoint=node.endpoint) as client:
        client.upload_image(guest_image, "tiny-snaps", "1")
        spec = VmSpec(name=NAME, image="tiny-snaps:1", vcpus=1, memory_mib=128)
        vm = client.create_vm(spec, power=Power.RUNNING)
        client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=":/# ", timeout_seconds=150)
        yield vm.uuid


async def run_on_console(node: DaemonProcess, line: str, wanted: bytes) -> None:
    """Type a line on the guest's console, and wait for the expected output."""

    async def keys() -> AsyncIterator[bytes]:
        yield b"\r" + line.encode() + b"\r"
        await asyncio.Event().wait()

    client = AsyncClient(node.endpoint)
    output = b""
    try:
        async with (
            asyncio.timeout(SECONDS),
            aclosing(client.open_console(NAME, keys(), force=True)) as chunks,
        ):
            async for data in chunks:
                output += data
                if wanted in output:
                    return
        raise AssertionError(f"the console ended after {output!r}")
    finally:
        await client.close()


def wait_for_step(node: DaemonProcess, step: str, times: int = 1) -> None:
    """Wait until the daemon has logged the start of a step `times` times."""
    deadline = time.monotonic() + SECONDS
    while sum(event.get("step") == step for event in node.events) < times:
        assert time.monotonic() < deadline, node.log
        time.sleep(0.005)  # poll, because the log is a regular file


@pytest.mark.long
def test_snapshot_completes_after_a_daemon_crash(node: DaemonProcess, uuid: str) -> None:
    asyncio.run(run_on_console(node, "echo old > /tmp/x; cat /tmp/x", b"\nold\r\n"))
    with Client(endpoint=node.endpoint) as client:
        client.create_snapshot(NAME, "s1", description="x < y")
    wait_for_step(node, "take")
    node.kill()
    node.start()
    with Client(endpoint=node.endpoint) as client:
        found = client.wait_snapshot(NAME, "s1", timeout_seconds=SECONDS).snapshot
        assert found is not None
        assert (found.state, found.memory, found.power) == (
            SnapshotState.READY,
            True,
            Power.RUNNING,
        )
        assert virsh("snapshot-list", uuid, "--name").split() == ["s1"]
        client.wait_vm(NAME, [WaitCondition.RUNNING], timeout_seconds=SECONDS)
    asyncio.run(run_on_console(node, "cat /tmp/x", b"\nold\r\n"))


@pytest.mark.long
def test_revert_completes_after_a_daemon_crash(node: DaemonProcess, uuid: str) -> None:
    asyncio.run(run_on_console(node, "echo new > /tmp/x; cat /tmp/x", b"\nnew\r\n"))
    with Client(endpoint=node.endpoint) as client:
        client.revert_vm(NAME, "s1")
    wait_for_step(node, "revert")
    node.kill()
    node.start()
    with Client(endpoint=node.endpoint) as client:
        vm = client.wait_snapshot(NAME, "s1", timeout_seconds=SECONDS).vm
        assert vm is not None
        assert (vm.status.state, vm.reverting_to) == (VmState.RUNNING, "")
    asyncio.run(run_on_console(node, "cat /tmp/x", b"\nold\r\n"))


@pytest.mark.long
def test_deleting_a_vm_with_snapshots_removes_everything(node: DaemonProcess, uuid: str) -> None:
    with Client(endpoint=node.endpoint) as client:
        client.delete_vm(NAME, force=True)
        client.wait_vm(NAME, [WaitCondition.ABSENT], timeout_seconds=SECONDS)
    assert uuid not in virsh("list", "--all", "--uuid")
    assert not (node.data_dir / "vms" / uuid).exists()
