"""``blixard network``, and the option that connects a VM."""

from __future__ import annotations

import json

import pytest

from blixard.model.forward import Forward
from blixard.model.vm import NicSpec
from tests.cli.conftest import Run
from tests.support import replies
from tests.support.api_node import ApiNode

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1", "--no-start", "--no-wait")


async def test_networks_to_the_letter(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ListNodes", replies.NODES)
    assert (await run("network", "list")).out == (
        " NAME  KIND                       NODES\n"
        " user  built in: out only         demo1, demo2\n"
        " nat   built in: NAT of the node  demo1, demo2\n"
        " dmz   bridge                     demo2\n"
        " lan   bridge                     demo1, demo2\n"
    )
    assert (await run("network", "list", "-q")).out == "user\nnat\ndmz\nlan\n"
    told = json.loads((await run("network", "list", "-o", "json")).out)
    assert told[2] == {"name": "dmz", "kind": "bridge", "nodes": ["demo2"]}


async def test_interfaces_reach_the_spec_in_order(run: Run, cluster: ApiNode) -> None:
    nat = "network=nat,address=192.168.147.10"
    nics = ("--nic", nat, "--nic", "mac=52:54:00:12:34:56,network=lan", "--nic", "")
    assert (await run(*CREATE, *nics)).code == 0
    assert cluster.calls[0].request.spec.nics == (
        NicSpec(network="nat", address="192.168.147.10"),
        NicSpec(network="lan", mac="52:54:00:12:34:56"),
        NicSpec(),
    )
    assert (await run("vm", "update", "web1", "--nic", "mac=52:54:00:12:34:56")).code == 0
    update = cluster.calls[-1].request
    assert (update.spec.nics, update.update_mask) == (
        (NicSpec(mac="52:54:00:12:34:56"),),
        ("nics",),
    )
    assert (await run("vm", "update", "web1", "--no-nics")).code == 0
    update = cluster.calls[-1].request
    assert (update.spec.nics, update.update_mask) == ((), ("nics",))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--nic", "nat"), "'nat': write network=NAME,mac=MAC"),
        (("--nic", "bridge=br0"), "'bridge=br0': write network=NAME,mac=MAC"),
        (("--nic", "mac=53:54:00:12:34:56"), "nics[0].mac"),
        (("--nic", "network=br/0"), "nics[0].network"),
        (("--nic", "network=nat,address=192.168.147.256"), "nics[0].address"),
        (("--nic", "network=lan,address=192.168.147.10"), "only nat is"),
        (("--nic", "network=nat,forward=2222"), "HOST_PORT:GUEST_PORT"),
        (("--nic", "network=nat,forward=5353:53/udp"), "only TCP"),
        (("--nic", "network=nat,forward=22:2222"), "1024 to 65535"),
        (("--nic", "forward=2222:22"), "on network nat, not user"),
        (("--nic", "network=nat", "--no-nics"), "not together with --nic"),
    ],
)
async def test_what_is_no_interface_is_refused_before_any_call(
    run: Run, cluster: ApiNode, options: tuple[str, ...], message: str
) -> None:
    ran = await run("vm", "update", "web1", *options)
    assert ran.code != 0
    assert message in ran.err
    assert cluster.calls == []


async def test_forwards_are_asked_for_and_shown(run: Run, cluster: ApiNode) -> None:
    nat = "network=nat,forward=2222:22,forward=[::1]:8080:80/tcp"
    assert (await run(*CREATE, "--nic", nat)).code == 0
    assert cluster.calls[0].request.spec.nics[0].forwards == (
        Forward(host_port=2222, guest_port=22),
        Forward(host_port=8080, guest_port=80, host_address="::1"),
    )
    assert "127.0.0.1:2222 to 22, [::1]:8080 to 80" in (await run("vm", "show", "web1")).out
