"""MAC address assignment and validation of network interfaces."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord
from blixard.model.vm import NicSpec, VmSpec
from blixard.scheduler.vm.nics import assign_macs, check_nics
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState

SHA = "ab" * 32
A, B, C = (f"52:54:00:00:00:0{at}" for at in (1, 2, 3))
NODE = NodeRecord(name="n1", memory_mib=1024, networks=("lan",))


def run(state: ClusterState, *bodies: c.Body) -> ClusterState:
    for body in bodies:
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, proposer="n1", body=body)
        state, outcome = apply(state, command)
        assert outcome.code is None, outcome
    return state


def vm(name: str, *nics: NicSpec) -> VmRecord:
    return VmRecord(
        name=name,
        uuid=f"u-{name}",
        spec=VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=64, nics=nics),
        node="n1",
        image="tiny:1",
        image_sha256=SHA,
        image_format=ImageFormat.RAW,
        disk_bytes=512,
    )


IMAGE = ImageRecord(
    name="tiny",
    version="1",
    sha256=SHA,
    format=ImageFormat.RAW,
    size_bytes=512,
    virtual_size_bytes=512,
)
BASE = run(
    ClusterState(),
    c.Initialise(cluster_id="c", result_window_ms=1000),
    c.PutNode(node=NODE),
    c.PutImage(image=IMAGE),
    c.CreateVm(vm=vm("other", NicSpec(mac=A))),
)


def test_interface_keeps_the_mac_of_its_position() -> None:
    current = (NicSpec(mac=B), NicSpec(network="nat", mac=C))
    assert assign_macs(BASE, "web1", (NicSpec(), NicSpec(network="nat")), current) == current
    changed = assign_macs(BASE, "web1", (NicSpec(network="lan"), NicSpec(network="nat")), current)
    assert changed == (NicSpec(network="lan", mac=B), current[1])
    assert assign_macs(BASE, "web1", (NicSpec(),), current) == current[:1]


def test_mac_requested_for_another_interface_is_not_kept_as_well() -> None:
    current = (NicSpec(mac=B), NicSpec(mac=C))
    first, second, third = assign_macs(
        BASE, "web1", (NicSpec(), NicSpec(mac=B), NicSpec()), current
    )
    assert (first.mac, second.mac) == (C, B)
    assert third.mac not in {A, B, C}, "generated MACs are new"
    assert third.mac.startswith("52:54:00:")


def test_generated_macs_derive_from_the_name_and_avoid_those_in_use() -> None:
    (generated,) = assign_macs(BASE, "web1", (NicSpec(),), ())
    assert assign_macs(BASE, "web1", (NicSpec(),), ()) == (generated,)
    taken = run(BASE, c.CreateVm(vm=vm("third", generated)))
    (alternative,) = assign_macs(taken, "web1", (NicSpec(),), ())
    assert alternative.mac not in {generated.mac, A}


def test_an_unknown_network_is_refused_with_the_known_ones() -> None:
    with pytest.raises(BlixardError) as caught:
        check_nics(BASE, NODE, None, (NicSpec(mac=B), NicSpec(network="wan", mac=C)))
    error = caught.value
    assert (error.code, error.field) == (Code.NOT_FOUND, "spec.nics[1].network")
    assert error.message == "there is no network 'wan' on node n1 (networks: user, nat, lan)"
    check_nics(BASE, NODE, None, (NicSpec(network="nat", mac=B), NicSpec(network="lan", mac=C)))


def test_mac_of_another_vm_is_refused_with_the_name_of_that_vm() -> None:
    with pytest.raises(BlixardError) as caught:
        check_nics(BASE, NODE, None, (NicSpec(network="nat", mac=A),))
    error = caught.value
    assert (error.code, error.field) == (Code.ALREADY_EXISTS, "spec.nics[0].mac")
    assert A in error.message
    assert "other" in error.message
    owner = BASE.vms["u-other"]
    check_nics(BASE, NODE, owner, (NicSpec(network="lan", mac=A),))  # the VM's own MAC


def test_existing_interfaces_are_not_validated_again() -> None:
    on_removed_network = replace(
        BASE.vms["u-other"], spec=vm("other", NicSpec(network="old", mac=A)).spec
    )
    check_nics(BASE, NODE, on_removed_network, on_removed_network.spec.nics)
    with pytest.raises(BlixardError):
        check_nics(
            BASE,
            NODE,
            on_removed_network,
            (*on_removed_network.spec.nics, NicSpec(network="old", mac=B)),
        )


@pytest.mark.parametrize(
    ("before", "after", "origins"),
    [
        ("ab", "b", "1"),
        ("ab", "ba", "10"),
        ("ab", "cab", "-01"),
        ("ab", "bc", "1-"),
        ("abb", "bb", "12"),
        ("abb", "bbc", "12-"),
        ("bb", "ab", "01"),
        ("ab", "bb", "01"),
    ],
)
def test_interfaces_are_matched_by_network(before: str, after: str, origins: str) -> None:
    """Each letter is a network. `origins` has the former positions, with - for a new interface."""
    current = assign_macs(BASE, "web1", [NicSpec(network=name) for name in before], ())
    requested = [NicSpec(network=name) for name in after]
    changed = assign_macs(BASE, "web1", requested, current)
    positions = {nic.mac: str(position) for position, nic in enumerate(current)}
    assert "".join(positions.get(nic.mac, "-") for nic in changed) == origins
    assert assign_macs(BASE, "web1", requested, changed) == changed


def test_an_address_tells_interfaces_on_one_network_apart() -> None:
    requested = [NicSpec(network="nat", address=f"10.0.0.{number}") for number in (2, 3)]
    current = assign_macs(BASE, "web1", requested, ())
    assert assign_macs(BASE, "web1", requested[1:], current) == current[1:]
