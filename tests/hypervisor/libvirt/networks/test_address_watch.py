"""Watching DHCP leases: change notifications and retries."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from blixard.hypervisor.libvirt.networks import address_watch
from blixard.hypervisor.libvirt.networks.address_watch import AddressWatch, Leases
from blixard.model.errors import BlixardError, Code


class Network:
    """A simulated network: a lease directory to watch, and the current leases."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.leases: Leases = {}
        self.failures = 0
        self.code = Code.UNAVAILABLE
        self.notifications: asyncio.Queue[str] = asyncio.Queue()
        self.watch = AddressWatch(
            read_leases=self.read, on_change=self.notifications.put_nowait, directory=directory
        )

    async def read(self) -> Leases:
        if self.failures:
            self.failures -= 1
            raise BlixardError(self.code, "libvirt is unavailable")
        return self.leases

    def lease(self, **leases: tuple[str, ...]) -> None:
        self.leases = leases
        (self.directory / "status").write_text("")

    async def next(self) -> str:
        async with asyncio.timeout(60):
            return await self.notifications.get()


@pytest.fixture
def network(tmp_path: Path) -> Network:
    return Network(tmp_path)


async def test_lease_change_notifies_only_its_owner(network: Network) -> None:
    network.watch.register_macs("u1", ("a", "b"))
    network.watch.register_macs("u2", ("c",))
    network.lease(a=("10.0.0.1",), x=("10.0.0.9",))
    network.watch.watch_leases()
    network.watch.watch_leases()
    assert await network.next() == "u1"
    network.lease(a=("10.0.0.1",), c=("10.0.0.2",))
    assert await network.next() == "u2"
    network.lease(c=("10.0.0.2",))
    assert await network.next() == "u1", "an expired lease is a change"
    network.watch.forget("u2")
    network.lease(b=("10.0.0.3",))
    assert await network.next() == "u1"
    assert network.notifications.empty()
    await network.watch.close()


async def test_failed_lease_read_is_retried(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(address_watch, "RETRY_SECONDS_MIN", 0.01)
    network.failures = 3
    network.watch.register_macs("u1", ("a",))
    network.lease(a=("10.0.0.1",))
    network.watch.watch_leases()
    assert await network.next() == "u1"
    assert network.failures == 0
    await network.watch.close()


async def test_libvirt_without_network_support_is_not_retried(network: Network) -> None:
    network.failures, network.code = 5, Code.UNSUPPORTED
    network.watch.register_macs("u1", ("a",))
    network.lease(a=("10.0.0.1",))
    network.watch.watch_leases()
    while network.failures == 5:
        await asyncio.sleep(0)
    await network.watch.close()
    assert network.failures == 4
    assert network.notifications.empty()


async def test_watch_ends_without_the_directory_and_can_start_later(tmp_path: Path) -> None:
    network = Network(tmp_path / "later")
    network.watch.register_macs("u1", ("a",))
    network.leases = {"a": ("10.0.0.1",)}
    network.watch.watch_leases()
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert network.notifications.empty()
    network.directory.mkdir()
    network.watch.watch_leases()
    assert await network.next() == "u1"
    await network.watch.close()
    await network.watch.close()


async def test_lost_neighbour_events_notify_all_domains(network: Network) -> None:
    network.watch.register_macs("u1", ("52:54:00:00:00:01",))
    network.watch.register_macs("u2", ("52:54:00:00:00:02",))
    network.watch.open()
    network.watch._on_address_change("52:54:00:00:00:02")
    assert await network.next() == "u2"
    network.watch._on_address_change("52:54:00:00:00:03")
    network.watch._on_address_change("")
    assert [await network.next(), await network.next()] == ["u1", "u2"]
    assert network.notifications.empty()
    await network.watch.close()
