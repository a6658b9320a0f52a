"""``blixard network``: the commands for cluster networks."""

from __future__ import annotations

import json

from tests.cli.conftest import Run
from tests.support.api_node import ApiNode


async def test_networks_are_created_changed_and_deleted(run: Run, cluster: ApiNode) -> None:
    vxlan = ("network", "create", "backend", "--subnet", "10.20.0.0/24", "--tenant", "acme")
    assert (await run(*vxlan)).out == "backend is created\n"
    assert "already exists" in (await run(*vxlan)).err
    await run("network", "create", "dmz", "--bridge", "br0", "--vlan", "20", "--node", "n1")
    assert [line.split() for line in (await run("network", "list")).out.splitlines()[3:]] == [
        ["backend", "vxlan", "n1", "acme", "10.20.0.0/24"],
        ["dmz", "bridge", "n1", "-", "br0,", "VLAN", "20"],
        ["lan", "bridge", "n1", "-", "-"],
    ]
    update = ("network", "update", "dmz", "--trunk", "11,10", "--node", "")
    assert [(await run(*update)).out for _ in range(2)] == [
        "dmz is updated\n",
        "dmz is unchanged\n",
    ]
    spec = json.loads((await run("network", "show", "dmz", "-o", "json")).out)["spec"]
    assert (spec["vlan"], spec["trunk"], spec["nodes"]) == (20, "10-11", [])
    assert "1450" in (await run("network", "show", "backend")).out
    assert (
        "no cluster network typo" in (await run("network", "update", "typo", "--mtu", "1400")).err
    )
    assert (await run("network", "delete", "dmz", "--yes")).code == 0
    assert set(cluster.node.state.networks) == {"backend"}


async def test_gateway_options_keep_what_they_omit(run: Run, cluster: ApiNode) -> None:
    await run("network", "create", "apps", "--subnet", "10.20.0.0/24", "--gateway")
    await run("network", "update", "apps", "--gateway-allow", "10.1.2.3")
    assert {"10.20.0.1", "10.1.2.3/32"} <= set((await run("network", "show", "apps")).out.split())
    await run("network", "update", "apps", "--no-gateway", "--gateway-allow", "")
    spec = cluster.node.state.networks["apps"].spec
    assert not (spec.gateway or spec.gateway_allow)
