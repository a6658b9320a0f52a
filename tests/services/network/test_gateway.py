"""The gateway of a VXLAN network in the API, and its port forwards."""

from __future__ import annotations

import msgspec

from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.model.forward import Forward
from blixard.model.network import NetworkSpec
from blixard.model.vm import NicSpec
from blixard.reconcile.host.cluster_networks import ClusterNetworkView
from blixard.scheduler.backup.networks import release_unavailable_addresses
from tests.services.network.test_networks import RED, SUBNET, put, refused
from tests.support.clusters.in_process_node import InProcessNode

FORWARDED = (NicSpec(network="red", forwards=(Forward(host_port=2222, guest_port=22),)),)


async def test_port_forwards_need_the_gateway(node: InProcessNode) -> None:
    await put(node, subnet=SUBNET)
    await node.apply("web1", image="tiny", nics=RED)
    field = "spec.nics[0].forwards"
    await refused(node.apply("web1", nics=FORWARDED), Code.INVALID_ARGUMENT, field, "a gateway")
    await put(node, gateway=True)
    await node.apply("web1", nics=FORWARDED)
    backed_up = node.vm("web1").spec
    await refused(put(node, gateway=False), Code.FAILED_PRECONDITION, "spec.gateway", "VM web1")
    await node.apply("web1", nics=RED)
    await put(node, gateway=False)
    assert node.state.networks["red"].number == 1
    restored, (warning,) = release_unavailable_addresses(node.state, backed_up, "n1")
    assert not restored.nics[0].forwards
    assert "with a gateway" in warning


async def test_empty_gateway_fields_are_not_stored(node: InProcessNode) -> None:
    await put(node, subnet=SUBNET, gateway=False, gateway_allow=(), gateway_deny=())
    assert b"gateway" not in msgspec.json.encode(node.state.networks["red"])


async def test_a_tenant_cannot_open_its_own_network(node: InProcessNode) -> None:
    await put(node, subnet=SUBNET, tenant="acme")
    request = r.SetNetworkRequest(
        spec=NetworkSpec(name="red", gateway=True), update_mask=("gateway",)
    )
    call = node.call("NetworkService/SetNetwork", request, tenants=("acme",))
    await refused(call, Code.PERMISSION_DENIED, "")


async def test_a_new_network_is_protected_from_existing_gateways(node: InProcessNode) -> None:
    view = ClusterNetworkView("n1", lambda: node.state)
    await put(node, subnet=SUBNET, gateway=True)
    before = set(view().by_name["red"].protected)
    assert "192.168.147.0/24" in before
    await put(node, "blue", subnet="10.21.0.0/24")
    assert set(view().by_name["red"].protected) - before == {"10.21.0.0/24"}
