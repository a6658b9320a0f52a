"""Which differences make a host roll back, and what it keeps for other programs."""

from __future__ import annotations

import pytest

from ansible_collections.blixard.core.roles.host_network.files import (
    blixard_host_network_state as ip_state,
)
from tests.collection.plugins.host_surveys import (
    BRIDGE,
    PREFIX,
    Json,
    bridged_host,
    change,
    survey,
    with_route,
)


def address(cidr: str, **fields: object) -> Json:
    return {"cidr": cidr, "local": cidr.partition("/")[0], "scope": "global", **fields}


def route(dst: str, gateway: str, protocol: str = "static", **fields: object) -> Json:
    usual = {"version": 6 if ":" in dst else 4, "table": "main", "metric": 0}
    return {**usual, "dst": dst, "gateway": gateway, "protocol": protocol, **fields}


def state(device: str, *entries: Json) -> Json:
    placed = [{"dev": device, **entry} for entry in (address("192.0.2.11/24"), *entries)]
    return {
        "addresses": [entry for entry in placed if "cidr" in entry],
        "routes": [entry for entry in placed if "dst" in entry],
        "resolver": "\n".join(entry.get("resolver", "") for entry in placed),
    }


def differences(before: list[Json], after: list[Json], **options: object) -> list[str]:
    planned = change(survey(), {**BRIDGE, **options}) | {"compare": list(ip_state.SUBJECTS)}
    return ip_state.differences(state("eno1", *before), state("br0", *after), planned)


DEFAULT, OTHER_DEFAULT = route("0.0.0.0/0", "192.0.2.1"), route("0.0.0.0/0", "192.0.2.2")
ADVERTISED = route("::/0", "fe80::1", "ra")
BIRD = route("10.0.0.0/8", "192.0.2.1", "bird")
SPARE_UPLINK = route("0.0.0.0/0", "10.0.0.1", dev="eno2", metric=50)
SLAAC = address("2001:db8::1/64", dynamic=True)
DNS = {"resolver": "nameserver 192.0.2.1"}


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ([], [address("fe80::5/64", scope="link")], "gained the IPv6 address on the link"),
        ([], [SLAAC], "gained the IPv6 address from 2001:db8::/64"),
        ([address("192.0.2.7/32")], [], "lost the IPv4 address 192.0.2.7/32"),
        ([ADVERTISED], [], "lost the IPv6 route to ::/0 via fe80::1"),
        ([BIRD], [], "lost the IPv4 route to 10.0.0.0/8"),
        ([DEFAULT, SPARE_UPLINK], [{**DEFAULT, "metric": 99}, SPARE_UPLINK], "lost the preference"),
        ([DNS], [], "lost the DNS server 192.0.2.1"),
        ([{"resolver": "search ."}], [{"resolver": "search lan"}], "gained the DNS domain lan"),
    ],
)
def test_difference_is_found(before: list[Json], after: list[Json], expected: str) -> None:
    (found,) = differences(before, after)
    assert found.startswith(expected)


def test_equivalent_state_on_the_bridge_is_no_difference() -> None:
    after = [
        {**DEFAULT, "protocol": "dhcp", "metric": 1024},
        route("9.9.9.9/32", "192.0.2.1", "dhcp"),
        address("2001:db8::2/64", dynamic=True),
        address("172.17.0.1/16", dev="docker0"),
        BIRD,
    ]
    assert not differences([DEFAULT, SLAAC], after)


@pytest.mark.parametrize(
    ("before", "after", "options"),
    [
        ([DEFAULT], [OTHER_DEFAULT], {"gateway": "192.0.2.2"}),
        ([ADVERTISED, SLAAC], [], {"ipv6": False}),
        ([DNS], [{"resolver": "nameserver 192.0.2.53"}], {"dns": "192.0.2.53"}),
        ([], [OTHER_DEFAULT], {"networkd": {"network": {"Network": {"Gateway": "192.0.2.2"}}}}),
    ],
)
def test_option_permits_only_its_own_difference(
    before: list[Json], after: list[Json], options: Json
) -> None:
    assert differences(before, after)
    assert not differences(before, after, **options)
    assert differences([*before, BIRD], after, **options)


def test_only_the_roles_own_configuration_is_removed() -> None:
    planned = change(bridged_host(), {**BRIDGE, "gateway": "192.0.2.2"})
    before = state("br0", DEFAULT, BIRD, address("192.0.2.7/32"))
    removal = ip_state.removal_commands(before, "br0", planned["owned"], ["192.0.2.11/24"])
    assert [command[3] for command in removal if "delete" in command] == ["0.0.0.0/0"]
    restoration = ip_state.restore_commands(state("br0"), ip_state.foreign_part(before, planned))
    assert [" ".join(command) for command in restoration] == [
        "address add 192.0.2.7/32 dev br0",
        "-4 route append 10.0.0.0/8 via 192.0.2.1 dev br0 protocol bird table main",
    ]


def test_passed_route_must_appear() -> None:
    planned = change(survey(), with_route(Destination="10.0.0.0/8"))
    assert ip_state.missing_routes(state("br0", DEFAULT), planned) == ["10.0.0.0/8 via 192.0.2.1"]
    assert not ip_state.missing_routes(state("br0", route("10.0.0.0/8", "192.0.2.1")), planned)


def test_only_ignored_lines_of_the_inventory_count() -> None:
    planned, path = change(survey(), with_route(Metrik="5")), f"{PREFIX}br0.network"
    line = planned["files"][path].splitlines().index("Metrik=5") + 1
    ignored = [
        f"{path}:{line}: Unknown key 'Metrik' in section [Route], ignoring.",
        f"{path}: Invalid route family. Ignoring [Route] section from line {line - 2}.",
    ]
    harmless = [
        f"{path}:9: Unknown key 'UseDomains' in section [Network], ignoring.",
        f"{path}:{line}: DHCP=both is deprecated, please use DHCP=yes instead.",
        ignored[0].replace("00-blixard-", ""),
    ]
    assert ip_state.ignored_settings("\n".join(harmless + ignored), planned) == ignored
