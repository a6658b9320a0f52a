"""What every backend promises of cards and networks, on each of them."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Domain, DomainState, Nic, Observation
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import PATIENCE_SECONDS, FakeHost, Host, Watcher

A, B, C = (f"52:54:00:bb:01:0{number}" for number in (1, 2, 3))


def changed(domain: Domain, *nics: Nic) -> Domain:
    return msgspec.structs.replace(domain, revision=domain.revision + 1, nics=nics)


def ip(*arguments: str) -> None:
    subprocess.run(("ip", *arguments), check=True, capture_output=True, text=True)


@pytest.fixture
def bridge(host: Host) -> Iterator[str]:
    """The bridge of network 'bridged', where the host can have one."""
    name = host.networks.bridges["bridged"]
    if isinstance(host, FakeHost):
        yield name
        return
    try:
        ip("link", "add", name, "type", "bridge")
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"no bridge can be made here: {getattr(error, 'stderr', error)}")
    try:
        ip("link", "set", name, "up")
        yield name
    finally:
        ip("link", "delete", name)


@pytest.fixture
async def nat(host: Host) -> None:
    """Skips where the host cannot have a NAT network."""
    domain = host.domain(nics=(Nic(mac=C, network="nat"),))
    await host.backend.define(domain)
    try:
        await host.backend.start(domain.uuid)
    except BlixardError as error:
        if error.code is not Code.FAILED_PRECONDITION:
            raise
        pytest.skip(str(error))
    finally:
        await host.backend.undefine(domain.uuid, domain.directory)


async def running(host: Host, *nics: Nic, heeds: bool = True) -> Domain:
    domain = host.domain(nics=nics, heeds=heeds)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.booted(domain)
    return domain


async def updated(host: Host, domain: Domain) -> None:
    """Define and update, as often as the guest's pace asks for."""
    await host.backend.define(domain)
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            try:
                await host.backend.update(domain)
            except BlixardError as error:
                assert error.code is Code.UNAVAILABLE, error
                assert "has not released" in error.message
            else:
                return


async def observed(host: Host, domain: Domain) -> Observation:
    found = await host.backend.observe(domain.uuid)
    assert found is not None
    return found


async def test_cards_come_and_go_while_the_guest_runs(host: Host):
    domain = await running(host, Nic(mac=A))
    before = await observed(host, domain)
    assert before.macs == (A,)
    more = changed(domain, Nic(mac=B), Nic(mac=A), Nic(mac=C))
    for _ in range(2):
        await updated(host, more)
        assert await host.cards(domain) == dict.fromkeys((A, B, C), "user")
    less = changed(more, Nic(mac=C))
    await updated(host, less)
    assert await host.cards(domain) == {C: "user"}
    after = await observed(host, domain)
    assert (after.pid, after.running_revision, after.macs) == (before.pid, less.revision, (C,))


async def test_a_guest_can_lose_all_cards_and_get_eight(host: Host):
    domain = await running(host, Nic(mac=A))
    none = changed(domain)
    await updated(host, none)
    assert await host.cards(domain) == {}
    assert (await observed(host, domain)).addresses == ()
    nics = [Nic(mac=f"52:54:00:bb:02:0{number}") for number in range(8)]
    await updated(host, changed(none, *nics))
    assert await host.cards(domain) == {nic.mac: "user" for nic in nics}


async def test_a_card_moves_between_networks_while_the_guest_runs(
    host: Host, nat: None, bridge: str
):
    domain = await running(host, Nic(mac=A, network="nat"), Nic(mac=B))
    pid = (await observed(host, domain)).pid
    for network in ("bridged", "nat", "user", "bridged"):
        domain = changed(domain, Nic(mac=A, network=network), Nic(mac=B))
        await updated(host, domain)
        assert await host.cards(domain) == {A: network, B: "user"}
    assert (await observed(host, domain)).pid == pid


async def test_the_next_boot_has_the_cards_of_the_definition(host: Host, nat: None, bridge: str):
    domain = await running(host, Nic(mac=A))
    new = changed(domain, Nic(mac=A, network="bridged"), Nic(mac=B, network="nat"))
    await host.backend.define(new)
    assert await host.cards(domain) == {A: "user"}, "a definition changes no running guest"
    assert (await observed(host, domain)).macs == (A, B)
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    assert await host.cards(domain) == {A: "bridged", B: "nat"}


async def test_a_paused_guest_gets_cards(host: Host):
    domain = await running(host, Nic(mac=A))
    await host.backend.pause(domain.uuid)
    await updated(host, changed(domain, Nic(mac=A), Nic(mac=B)))
    assert set(await host.cards(domain)) == {A, B}
    assert (await observed(host, domain)).state is DomainState.PAUSED


@pytest.mark.parametrize("live", [False, True])
async def test_a_missing_bridge_is_named_and_leaves_the_guest_as_it_is(host: Host, live: bool):
    missing = host.networks.bridges["unbuilt"]
    domain = host.domain(nics=(Nic(mac=A),))
    wanted = changed(domain, Nic(mac=A), Nic(mac=B, network="unbuilt"))
    if live:
        domain = await running(host, Nic(mac=A))
        wanted = msgspec.structs.replace(domain, revision=2, nics=wanted.nics)
    await host.backend.define(wanted)
    with pytest.raises(BlixardError) as caught:
        await (host.backend.update(wanted) if live else host.backend.start(wanted.uuid))
    error = caught.value
    assert error.code is Code.FAILED_PRECONDITION
    assert f"network 'unbuilt' uses the bridge '{missing}', which does not exist" in error.message
    found = await observed(host, wanted)
    if live:
        assert (found.state, found.running_revision) == (DomainState.RUNNING, 1)
        assert await host.cards(wanted) == {A: "user"}
    else:
        assert found.state is DomainState.STOPPED


async def test_two_cards_of_one_address_are_refused(host: Host):
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(host.domain(nics=(Nic(mac=A), Nic(mac=A, network="nat"))))
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "nics")


async def test_cards_follow_a_reopened_backend(host: Host, watcher: Watcher):
    domain = await running(host, Nic(mac=A))
    await host.backend.define(changed(domain, Nic(mac=B)))
    await host.reopen()
    await updated(host, changed(domain, Nic(mac=B)))
    assert await host.cards(domain) == {B: "user"}


def address(host: Host, last: int) -> str:
    return host.networks.nat_subnet.replace(".0/24", f".{last}")


async def has_address(host: Host, watcher: Watcher, domain: Domain, mac: str, wanted: str) -> None:
    """Its DHCP server hears of an address a moment after it was told to keep it."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            await host.ask_for_address(domain, mac)
            seen = await watcher.until(domain.uuid, lambda seen: bool(seen and seen.leased))
            assert seen is not None
            if seen.leased.get(mac) == wanted:
                assert wanted in seen.addresses
                return


async def test_a_guest_on_nat_has_the_address_that_it_was_given(
    host: Host, nat: None, watcher: Watcher
):
    first, second, other = (address(host, last) for last in (71, 72, 73))
    domain = await running(host, Nic(mac=A, network="nat", address=first), Nic(mac=B))
    neighbour = host.domain(nics=(Nic(mac=C, network="nat", address=other),))
    await host.backend.define(neighbour)
    assert await host.kept_addresses() == {A: first, C: other}
    await has_address(host, watcher, domain, A, first)

    moved = changed(domain, Nic(mac=A, network="nat", address=second), Nic(mac=B))
    await updated(host, moved)
    assert await host.cards(domain) == {A: "nat", B: "user"}
    await has_address(host, watcher, domain, A, second)

    gone = changed(moved, Nic(mac=A), Nic(mac=B))
    await host.backend.destroy(domain.uuid)
    await host.backend.define(gone)
    assert await host.kept_addresses() == {C: other}
    await host.backend.undefine(neighbour.uuid, neighbour.directory)
    assert await host.kept_addresses() == {}


async def test_a_host_tells_what_its_networks_are(host: Host, bridge: str):
    facts = await host.backend.facts()
    assert facts.nat_subnet == host.networks.nat_subnet
    assert facts.mtus == {"bridged": 1500}, "the other bridge is not there"


async def test_names_wait_for_the_network_and_are_labels(host: Host) -> None:
    await host.backend.set_dns_names({"10.217.0.9": "web1"})
    for wrong in ({"10.217.0.9": "web1\n10.217.0.1 bank"}, {"nowhere": "web1"}):
        with pytest.raises(BlixardError) as caught:
            await host.backend.set_dns_names(wrong)
        assert caught.value.code is Code.INVALID_ARGUMENT
