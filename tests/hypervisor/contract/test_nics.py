"""Backend contract: NICs and networks."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Domain, DomainState, Nic, Observation
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import TIMEOUT_SECONDS, FakeHost, Host, Watcher

A, B, C = (f"52:54:00:bb:01:0{number}" for number in (1, 2, 3))


def with_nics(domain: Domain, *nics: Nic) -> Domain:
    return msgspec.structs.replace(domain, revision=domain.revision + 1, nics=nics)


def ip(*arguments: str) -> None:
    subprocess.run(("ip", *arguments), check=True, capture_output=True, text=True)


@pytest.fixture
def bridge(host: Host) -> Iterator[str]:
    """Create the bridge of network 'bridged', or skip if the host cannot."""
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
    """Skip if the host cannot create a NAT network."""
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


async def running(host: Host, *nics: Nic, obeys_shutdown: bool = True) -> Domain:
    domain = host.domain(nics=nics, obeys_shutdown=obeys_shutdown)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    return domain


async def apply_definition(host: Host, domain: Domain) -> None:
    """Define and update the domain, retrying until the guest has released removed NICs."""
    await host.backend.define(domain)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            try:
                await host.backend.update(domain)
            except BlixardError as error:
                assert error.code is Code.UNAVAILABLE, error
                assert "has not released" in error.message
            else:
                return


async def observed(host: Host, domain: Domain) -> Observation:
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    return observation


async def test_nics_are_hotplugged_and_unplugged(host: Host):
    domain = await running(host, Nic(mac=A))
    before = await observed(host, domain)
    assert before.macs == (A,)
    more = with_nics(domain, Nic(mac=B), Nic(mac=A), Nic(mac=C))
    for _ in range(2):
        await apply_definition(host, more)
        assert await host.live_nics(domain) == dict.fromkeys((A, B, C), "user")
    less = with_nics(more, Nic(mac=C))
    await apply_definition(host, less)
    assert await host.live_nics(domain) == {C: "user"}
    after = await observed(host, domain)
    assert (after.pid, after.running_revision, after.macs) == (before.pid, less.revision, (C,))


async def test_guest_can_go_from_zero_to_eight_nics(host: Host):
    domain = await running(host, Nic(mac=A))
    none = with_nics(domain)
    await apply_definition(host, none)
    assert await host.live_nics(domain) == {}
    assert (await observed(host, domain)).addresses == ()
    nics = [Nic(mac=f"52:54:00:bb:02:0{number}") for number in range(8)]
    await apply_definition(host, with_nics(none, *nics))
    assert await host.live_nics(domain) == {nic.mac: "user" for nic in nics}


async def test_nic_changes_networks_while_the_guest_runs(host: Host, nat: None, bridge: str):
    domain = await running(host, Nic(mac=A, network="nat"), Nic(mac=B))
    pid = (await observed(host, domain)).pid
    for network in ("bridged", "nat", "user", "bridged"):
        domain = with_nics(domain, Nic(mac=A, network=network), Nic(mac=B))
        await apply_definition(host, domain)
        assert await host.live_nics(domain) == {A: network, B: "user"}
    assert (await observed(host, domain)).pid == pid


async def test_next_boot_uses_the_nics_of_the_definition(host: Host, nat: None, bridge: str):
    domain = await running(host, Nic(mac=A))
    new = with_nics(domain, Nic(mac=A, network="bridged"), Nic(mac=B, network="nat"))
    await host.backend.define(new)
    assert await host.live_nics(domain) == {A: "user"}, "define does not change a running guest"
    assert (await observed(host, domain)).macs == (A, B)
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    assert await host.live_nics(domain) == {A: "bridged", B: "nat"}


async def test_nics_are_hotplugged_into_a_paused_guest(host: Host):
    domain = await running(host, Nic(mac=A))
    await host.backend.pause(domain.uuid)
    await apply_definition(host, with_nics(domain, Nic(mac=A), Nic(mac=B)))
    assert set(await host.live_nics(domain)) == {A, B}
    assert (await observed(host, domain)).state is DomainState.PAUSED


@pytest.mark.parametrize("live", [False, True])
async def test_missing_bridge_is_reported_and_the_guest_is_unchanged(host: Host, live: bool):
    missing = host.networks.bridges["unbuilt"]
    domain = host.domain(nics=(Nic(mac=A),))
    wanted = with_nics(domain, Nic(mac=A), Nic(mac=B, network="unbuilt"))
    if live:
        domain = await running(host, Nic(mac=A))
        wanted = msgspec.structs.replace(domain, revision=2, nics=wanted.nics)
    await host.backend.define(wanted)
    with pytest.raises(BlixardError) as caught:
        await (host.backend.update(wanted) if live else host.backend.start(wanted.uuid))
    error = caught.value
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "nics.1.network")
    assert f"network 'unbuilt' uses the bridge '{missing}', which does not exist" in error.message
    observation = await observed(host, wanted)
    if live:
        assert (observation.state, observation.running_revision) == (DomainState.RUNNING, 1)
        assert await host.live_nics(wanted) == {A: "user"}
    else:
        assert observation.state is DomainState.STOPPED


async def test_duplicate_mac_is_refused(host: Host):
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(host.domain(nics=(Nic(mac=A), Nic(mac=A, network="nat"))))
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "nics")


async def test_nic_update_works_after_the_backend_restarts(host: Host, watcher: Watcher):
    domain = await running(host, Nic(mac=A))
    await host.backend.define(with_nics(domain, Nic(mac=B)))
    await host.reopen()
    await apply_definition(host, with_nics(domain, Nic(mac=B)))
    assert await host.live_nics(domain) == {B: "user"}


def address(host: Host, last: int) -> str:
    return host.networks.nat_subnet.replace(".0/24", f".{last}")


async def wait_for_lease(
    host: Host, watcher: Watcher, domain: Domain, mac: str, wanted: str
) -> None:
    """Request leases until the guest gets `wanted`. The DHCP server applies reservations late."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            await host.request_lease(domain, mac)
            observation = await watcher.until(
                domain.uuid, lambda observation: bool(observation and observation.leased)
            )
            assert observation is not None
            if observation.leased.get(mac) == wanted:
                assert wanted in observation.addresses
                return


async def test_guest_on_nat_leases_its_reserved_address(host: Host, nat: None, watcher: Watcher):
    first, second, other = (address(host, last) for last in (71, 72, 73))
    domain = await running(host, Nic(mac=A, network="nat", address=first), Nic(mac=B))
    neighbour = host.domain(nics=(Nic(mac=C, network="nat", address=other),))
    await host.backend.define(neighbour)
    assert await host.reserved_addresses() == {A: first, C: other}
    await wait_for_lease(host, watcher, domain, A, first)

    readdressed = with_nics(domain, Nic(mac=A, network="nat", address=second), Nic(mac=B))
    await apply_definition(host, readdressed)
    assert await host.live_nics(domain) == {A: "nat", B: "user"}
    await wait_for_lease(host, watcher, domain, A, second)

    without_nat = with_nics(readdressed, Nic(mac=A), Nic(mac=B))
    await host.backend.destroy(domain.uuid)
    await host.backend.define(without_nat)
    assert await host.reserved_addresses() == {C: other}
    await host.backend.undefine(neighbour.uuid, neighbour.directory)
    assert await host.reserved_addresses() == {}


async def test_facts_describe_the_host_networks(host: Host, bridge: str):
    facts = await host.backend.facts()
    assert facts.nat_subnet == host.networks.nat_subnet
    assert facts.mtus == {"bridged": 1500}, "the other bridge does not exist"


async def test_dns_names_are_validated_and_can_be_set_before_the_network_exists(host: Host) -> None:
    await host.backend.set_dns_names({"10.217.0.9": "web1"})
    for wrong in ({"10.217.0.9": "web1\n10.217.0.1 bank"}, {"nowhere": "web1"}):
        with pytest.raises(BlixardError) as caught:
            await host.backend.set_dns_names(wrong)
        assert caught.value.code is Code.INVALID_ARGUMENT
