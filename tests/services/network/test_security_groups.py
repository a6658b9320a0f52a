"""Security groups on an in-process node: the API, tenants, VMs and the node's policy."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.security_groups import PutSecurityGroup
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.vm import DesiredState, NicSpec, VmSpec, WaitCondition
from blixard.scheduler.backup.restores import adapt_spec
from blixard.state import codec
from blixard.state.network.security_groups import put_audit_fields
from tests.services.network.test_networks import put as put_network
from tests.services.network.test_networks import refused
from tests.support.clusters.in_process_node import InProcessNode

SET = "SecurityGroupService/SetSecurityGroup"
SSH, FROM_WEB = SecurityRule(protocol="tcp", ports="22"), SecurityRule(label="role=web")
NAT = (NicSpec(network="nat"),)


async def put(node: InProcessNode, name: str = "db", tenant: str = "", **fields: Any) -> Any:
    spec = SecurityGroupSpec(name=name, **fields)
    request = r.SetSecurityGroupRequest(spec=spec, update_mask=tuple(fields), tenant=tenant)
    return await node.call(SET, request)


async def delete(node: InProcessNode, name: str = "db", **more: Any) -> None:
    request = r.DeleteSecurityGroupRequest(name=name)
    await node.call("SecurityGroupService/DeleteSecurityGroup", request, **more)


async def test_a_group_is_planned_created_changed_and_deleted(empty: InProcessNode) -> None:
    rules = (replace(SSH, protocol="TCP", ports="022-22"), SSH)
    spec = SecurityGroupSpec(name="db", ingress=rules)
    request = r.SetSecurityGroupRequest(spec=spec, create_only=True)
    planned = await empty.call(SET, replace(request, dry_run=True))
    assert not empty.state.security_groups
    assert await empty.call(SET, request) == planned
    assert planned.group.spec.ingress == (SSH,)
    await refused(empty.call(SET, request), Code.ALREADY_EXISTS, "spec.name")
    assert not (await put(empty, ingress=rules)).changed
    assert (await put(empty, egress=rules)).group.spec.ingress == (SSH,)

    body = PutSecurityGroup(spec=replace(spec, ingress=(SSH, FROM_WEB)), tenant="default")
    fields = put_audit_fields(empty.state, None, body)
    assert fields == ("+ingress label=role=web", "-egress protocol=tcp,ports=22")
    assert codec.decode(codec.encode(empty.state)).security_groups == empty.state.security_groups
    await delete(empty)
    await refused(delete(empty), Code.NOT_FOUND, "name")


async def test_invalid_rules(empty: InProcessNode) -> None:
    for fields, field in (
        *(({"protocol": text}, "protocol") for text in ("quic", "0", "256", "1 accept", " ")),
        *(({"group": text}, "group") for text in (" ", "a=b")),
        ({"group": "web", "label": "a=b"}, "group"),
        ({"description": "x" * 256}, "description"),
        ({"protocol": "icmp", "ports": "8"}, "ports"),
        *(
            ({"protocol": "tcp", "ports": text}, "ports")
            for text in ("0", "9-8", "1 accept", "1\n2")
        ),
        *(({"address": text}, "address") for text in ("10.0.0.1/8", "fe80::1%x accept", "db")),
        ({"label": "role"}, "label"),
        ({"label": "a=b", "address": "10.0.0.1"}, "label"),
    ):
        call = put(empty, ingress=(SSH, SecurityRule(**fields)))
        await refused(call, Code.INVALID_ARGUMENT, f"spec.ingress[1].{field}")
    await refused(put(empty, egress=(SSH,) * 101), Code.INVALID_ARGUMENT, "spec.egress")


async def test_a_group_belongs_to_one_tenant(node: InProcessNode) -> None:
    await put(node, tenant="acme", ingress=(SSH,))
    listing = "SecurityGroupService/ListSecurityGroups", r.ListSecurityGroupsRequest()
    for tenant, count in (("acme", 1), ("globex", 0)):
        assert len((await node.call(*listing, tenants=(tenant,))).groups) == count
    request = r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name="db"))
    await refused(node.call(SET, request, tenants=("globex",)), Code.ALREADY_EXISTS, "spec.name")
    await refused(delete(node, tenants=("globex",)), Code.NOT_FOUND, "name")
    await refused(node.call(SET, request, role=Role.VIEWER), Code.PERMISSION_DENIED, "")
    call = node.apply(image="tiny", nics=NAT, security_groups=("db",))
    await refused(call, Code.NOT_FOUND, "spec.security_groups", "tenant default")
    assert node.state.security_groups["db"].spec.ingress == (SSH,)
    assert (await node.call(SET, request, role=Role.OPERATOR, tenants=("acme",))).changed


async def test_a_vm_in_a_group_has_only_interfaces_that_can_be_filtered(
    node: InProcessNode,
) -> None:
    await put(node)
    await put_network(node, "routers", bridge="br0", trunk="10")
    await node.apply("db1", image="tiny", nics=NAT, security_groups=("db",))
    precondition, mac = Code.FAILED_PRECONDITION, node.vm("db1").spec.nics[0].mac
    for network in ("user", "routers"):
        call = node.apply("db1", nics=(*NAT, NicSpec(network=network)))
        await refused(call, precondition, "spec.nics[1].network", "cannot filter")
    call = node.apply("twin", image="tiny", nics=(NicSpec(network="nat", mac=f"02{mac[2:]}"),))
    await refused(call, precondition, "spec.nics[0].mac", "first byte")
    transfer = r.UpdateVmRequest(spec=VmSpec(name="db1"), new_tenant="globex")
    with pytest.raises(BlixardError, match="globex has no security group db"):
        await node.call("VmService/UpdateVm", transfer)
    await refused(delete(node), precondition, "name", "in use by VM db1")

    vm = node.vm("db1")
    restored = adapt_spec(
        node.state,
        replace(vm.spec, security_groups=()),
        name="db1",
        replaced_vm=vm,
        keep_identity=True,
        discs={},
        used_volume_names=frozenset(),
    )
    assert restored.spec.security_groups == ("db",)
    await node.apply("db1", update_mask=("security_groups",))
    await delete(node)


async def test_the_policy_follows_groups_and_labels(node: InProcessNode) -> None:
    policy = node.backend.security_groups.policy
    await node.upload(b"shared image" * 100, name="common", tenant="shared")
    for name, tenant in (("web1", ""), ("stranger", "globex")):
        await node.apply(name, image="common", nics=NAT, labels={"role": "web"}, tenant=tenant)
    await put(node, ingress=(FROM_WEB,))
    await node.apply("db1", image="tiny", nics=NAT, security_groups=("db",))
    db, web = node.vm("db1"), node.vm("web1")
    (nic,) = (nic for nic in policy().nics.values() if nic.groups)
    assert nic[:4] == (db.uuid, db.spec.nics[0].mac, db.spec.nics[0].address, ("db",))
    assert policy().selected == {("default", "role=web"): (web.spec.nics[0].mac,)}
    assert policy().grouped_vms == {db.uuid} <= policy().local_vms
    has_vm = node.backend.security_groups.has_vm
    assert has_vm(db.uuid) and not has_vm("the-uuid-of-an-orphan")

    before = policy()
    await node.apply("db1", state=DesiredState.STARTED)
    await node.wait("db1", WaitCondition.RUNNING)
    assert policy() is before
    await node.apply("web1", update_mask=("labels",))
    assert policy().selected == {("default", "role=web"): ()}


async def test_a_failure_to_apply_is_reported_on_the_vm(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail() -> int:
        raise BlixardError(Code.FAILED_PRECONDITION, "nft is missing")

    monkeypatch.setattr("blixard.reconcile.host.security_group_loop.RETRY_SECONDS", 0.01)
    await put(node)
    await node.apply(image="tiny", nics=NAT, state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    with monkeypatch.context() as patch:
        patch.setattr(node.backend.security_groups, "sync", fail)
        await node.apply(security_groups=("db",))
        await node.until(lambda: "nft is missing" in node.vm("web1").report.message)
    await node.until(lambda: not node.vm("web1").report.message)


async def test_audit_records_name_the_tenant_of_a_group(empty: InProcessNode) -> None:
    await put(empty, "web", tenant="acme")
    await put(empty)
    await delete(empty)
    replies = empty.stream("AuditService/ListAuditEvents", r.ListAuditEventsRequest())
    tenants = [reply.event.tenant async for reply in replies if "group" in reply.event.resource]
    assert sorted(tenants) == ["acme", "default", "default"]


async def test_the_order_of_rules_and_addresses_is_no_change(empty: InProcessNode) -> None:
    await put(empty, ingress=(SSH, FROM_WEB), allowed_addresses=("10.0.0.9", "10.0.1.0/24"))
    addresses = ("10.0.1.0/24", "10.0.0.9/32")
    assert not (await put(empty, ingress=(FROM_WEB, SSH), allowed_addresses=addresses)).changed
    for wrong in ("", "fd00::1", "10.0.0.9/24"):
        call = put(empty, allowed_addresses=(wrong,))
        await refused(call, Code.INVALID_ARGUMENT, "spec.allowed_addresses")


async def test_labels_and_groups_match_only_within_the_tenant(node: InProcessNode) -> None:
    rules = (FROM_WEB, SecurityRule(group="web"))
    label, group = (await put(node, ingress=rules)).warnings
    assert "label role=web" in label and "no security group web" in group
    await put(node, "web")
    await node.apply(image="tiny", nics=NAT, labels={"role": "web"}, security_groups=("web",))
    assert not (await put(node, ingress=rules)).warnings
    theirs = await put(node, "theirs", "acme", ingress=rules)
    assert sum("matches nothing" in warning for warning in theirs.warnings) == 2
    selected = node.backend.security_groups.policy().selected
    assert selected["default", "web"] == (node.vm("web1").spec.nics[0].mac,)
    assert selected["acme", "web"] == ()


async def test_allowed_addresses_are_assigned_last(node: InProcessNode) -> None:
    await put_network(node, subnet="10.20.0.0/29")
    await put(node, allowed_addresses=("10.20.0.4/30", "10.20.0.2", "0.0.0.0/0"))
    await node.apply(image="tiny", nics=(NicSpec(network="red"),) * 5)
    assert node.vm("web1").spec.nics[0].address == "10.20.0.3"


async def test_empty_fields_of_a_group_are_not_stored(empty: InProcessNode) -> None:
    plain = SecurityRule(protocol="6", ports="ssh", group="", description="")
    stored = (await put(empty, ingress=(plain,), allowed_addresses=())).group.spec
    assert stored == SecurityGroupSpec(name="db", ingress=(SSH,))
