"""DNS names and port forwards on the network nat, on an in-process node."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.forward import Forward
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, NicSpec, VmSpec, WaitCondition
from blixard.reconcile.host import nat_loop
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.schema import convert
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.raft.engines import free_ports

STARTED = DesiredState.STARTED


def nat(port: int, guest: int = 22, address: str = "", network: str = "nat") -> tuple[NicSpec]:
    forward = Forward(host_port=port, guest_port=guest, host_address=address)
    return (NicSpec(network=network, forwards=(forward,)),)


def is_open(port: int) -> bool:
    """Check by binding, not by connecting: there is no guest to forward a connection to."""
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return True
    return False


async def soon(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.01)  # ports and DNS names have no change event


@pytest.fixture
def port(monkeypatch: pytest.MonkeyPatch) -> int:
    monkeypatch.setattr(nat_loop, "RETRY_SECONDS", 0.05)
    return free_ports(1)[0]


async def test_port_is_open_while_its_guest_runs(node: InProcessNode, port: int) -> None:
    reply = await node.apply(image="tiny", nics=nat(port), state=STARTED)
    assert f"host_port: {port}" in reply.after
    assert node.vm("web1").spec.nics[0].forwards == nat(port, address="127.0.0.1")[0].forwards
    assert not (await node.apply(nics=nat(port))).changed
    await soon(lambda: is_open(port))
    await node.stop()
    assert not is_open(port)
    await node.start()
    await soon(lambda: is_open(port))
    await node.apply(state=DesiredState.STOPPED)
    await soon(lambda: not is_open(port))
    await node.apply(state=STARTED)
    await soon(lambda: is_open(port))
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    await soon(lambda: not is_open(port))
    await node.apply("web2", image="tiny", nics=nat(port))


async def test_status_says_why_a_port_is_not_open(node: InProcessNode, port: int) -> None:
    def has_message(text: str) -> Callable[[], bool]:
        return lambda: node.vm("web1").report.message == text

    with socket.create_server(("127.0.0.1", port)):
        await node.apply(image="tiny", nics=nat(port), state=STARTED)
        busy = "another program on the host is using the port"
        await node.until(has_message(f"127.0.0.1:{port} is not forwarded: {busy}"))
    await node.until(has_message(""))
    assert is_open(port)
    reply = await node.apply(nics=nat(port, address="0.0.0.0"))
    assert "open to anyone who can reach" in reply.warnings[0]
    off = "vm.forward_beyond_loopback is false on node n1"
    await node.until(has_message(f"0.0.0.0:{port} is not forwarded: {off}"))
    assert not is_open(port)


async def test_host_port_is_unique_in_the_cluster(node: InProcessNode, port: int) -> None:
    desired = DesiredVm(
        spec=VmSpec(name="late", image="tiny", nics=nat(port)),
        given=frozenset({"image", "nics"}),
        state=DesiredState.STOPPED,
    )
    late = plan_vm(node.state, desired).body
    assert isinstance(late, c.CreateVm)
    await node.apply(image="tiny", nics=nat(port))
    outcome = await node.propose(replace(late, vm=replace(late.vm, uuid="0" * 32)))
    assert (outcome.code, str(port) in outcome.message) == (Code.CONFLICT, True)
    await node.upload(b"boot" * 512, name="theirs", tenant="blue")
    for overrides, owner in (
        ({"image": "tiny"}, "VM web1"),
        ({"image": "theirs", "tenants": ("blue",)}, "another VM"),
    ):
        with pytest.raises(BlixardError, match=f"forwarded to {owner},") as caught:
            await node.apply("web2", nics=nat(port, address="::1"), **overrides)
        assert caught.value.code is Code.ALREADY_EXISTS
    await node.wait("web1", WaitCondition.DEFINED)
    await node.apply("copy", clone_of="web1")
    assert node.vm("copy").spec.nics[0].forwards is UNSET


async def test_invalid_forward_is_refused_with_its_field(node: InProcessNode) -> None:
    cases: list[tuple[Any, str, str]] = [
        (nat(22), "forwards[0].host_port", "1024 to 65535"),
        (nat(7002), "forwards[0].host_port", "reserved for Blixard"),
        (nat(2222, 0), "forwards[0].guest_port", "1 to 65535"),
        (nat(2222, address="localhost"), "forwards[0].host_address", "not a valid host IP address"),
        (nat(2222, network="user"), "forwards", "with a gateway, not on network user"),
        (nat(2222) + nat(2222, 80), "forwards", "port 2222 is given twice"),
    ]
    for nics, field, expected_text in cases:
        with pytest.raises(BlixardError, match=expected_text) as caught:
            await node.apply(image="tiny", nics=nics)
        assert caught.value.field == f"spec.nics[{len(nics) - 1}].{field}"


def test_forwards_survive_encoding() -> None:
    spec = VmSpec(nics=(*nat(2222), NicSpec()))
    assert convert.decode(VmSpec, convert.encode(spec)) == spec


async def test_dns_names_follow_creation_rename_and_deletion(
    node: InProcessNode, port: int
) -> None:
    unavailable = BlixardError(Code.UNAVAILABLE, "libvirtd is away")
    node.fail = lambda operation, _: unavailable if operation == "name_guests" else None
    await node.apply("apart", image="tiny")
    await node.apply(image="tiny", nics=(NicSpec(network="nat"),))
    await node.wait("web1", WaitCondition.DEFINED)
    await node.wait_called("name_guests", node.calls["name_guests"] + 2)
    node.fail = lambda operation, uuid: None
    address = node.vm("web1").spec.nics[0].address
    await soon(lambda: node.backend.dns_names == {address: "web1"})
    await node.call("VmService/RenameVm", r.RenameVmRequest(name="web1", new_name="shop"))
    await soon(lambda: node.backend.dns_names == {address: "shop"})
    await node.apply("shop", state=DesiredState.ABSENT)
    await soon(lambda: not node.backend.dns_names)
