"""VM placement as callers see it: dry runs, home nodes, and violated rules."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest
import yaml
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import PlacementSpec, Verdict
from blixard.model.replicated import commands as c
from blixard.model.requests.policies import SetPolicyRequest
from blixard.model.vm import DesiredState, VmSpec, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks

APART = PlacementSpec(apart=("web",))


@pytest.fixture
async def pair(node: InProcessNode) -> InProcessNode:
    """A cluster with n2, which has less memory."""
    await node.join(2)
    second = replace(node.state.nodes["n1"], name="n2", memory_mib=4096, labels={"disk": "ssd"})
    await node.propose(c.PutNode(node=second), "n2")
    return node


async def test_dry_run_explains_the_verdict_for_each_node(pair: InProcessNode) -> None:
    options = {"image": "tiny", "memory_mib": 128, "state": DesiredState.STARTED, "dry_run": True}
    reply = await pair.apply("web1", **options)
    assert [(node.node, node.verdict) for node in reply.nodes] == [
        ("n1", Verdict.CHOSEN),
        ("n2", Verdict.POSSIBLE),
    ]
    assert reply.nodes[0].reason.endswith("of memory free, 0 VMs")
    assert reply.nodes[1].reason.endswith("0 VMs, must first fetch image tiny:1 (4.0 KiB)")
    await pair.propose(c.CordonNode(node="n1", reason="a new disk"))
    reply = await pair.apply("web1", **options)
    assert [(node.node, node.verdict) for node in reply.nodes] == [
        ("n2", Verdict.CHOSEN),
        ("n1", Verdict.REFUSED),
    ]
    assert reply.nodes[1].reason.startswith("node n1 is cordoned (a new disk)")
    assert pair.state.vm("web1") is None


async def test_requested_node_becomes_the_home_node(pair: InProcessNode) -> None:
    options = {"image": "tiny", "memory_mib": 128}
    created = await pair.apply("web1", on_node="n1", **options)
    assert created.vm is not None
    assert (created.vm.node, created.vm.home) == ("n1", "n1")
    assert not (await pair.apply("web1", on_node="n1", **options)).changed
    rehomed = await pair.apply("web1", on_node="n2", **options)
    assert rehomed.vm is not None
    assert (rehomed.changed, rehomed.actions) == (True, ("update home",))
    assert (rehomed.vm.node, rehomed.vm.home) == ("n1", "n2"), "changing the home does not migrate"
    assert yaml.safe_load(rehomed.before)["node"] == "n1"
    assert yaml.safe_load(rehomed.after)["node"] == "n2"
    assert not (await pair.apply("web1", **options)).changed, "an omitted node keeps the home"
    forgotten = await pair.apply("web1", on_node="*", **options)
    assert forgotten.vm is not None
    assert (forgotten.vm.home, yaml.safe_load(forgotten.after)["node"]) == ("", "*")
    assert not (await pair.apply("web1", on_node="*", **options)).changed
    request = r.UpdateVmRequest(spec=VmSpec(name="web1"), home="n2")
    assert (await pair.call("VmService/UpdateVm", request)).vm.home == "n2"
    with pytest.raises(BlixardError) as refusal:
        await pair.call("VmService/UpdateVm", replace(request, home="n9"))
    assert str(refusal.value) == "home: there is no node n9 (nodes: n1, n2)"
    homeless = await pair.apply("web2", on_node="*", **options)
    assert homeless.vm is not None
    assert homeless.vm.home == ""


async def test_home_is_cleared_when_its_node_is_removed(pair: InProcessNode) -> None:
    await pair.apply("web1", image="tiny", memory_mib=128, on_node="n1")
    await pair.apply("web1", on_node="n2")
    assert pair.vm("web1").home == "n2"
    await pair.propose(c.RemoveMember(name="n2", id=2, data_lost=True))
    assert "n2" not in pair.state.nodes
    assert not pair.vm("web1").home


async def test_violated_rule_gives_a_warning_and_migrates_nothing(pair: InProcessNode) -> None:
    for name in ("web1", "web2"):
        await pair.apply(name, image="tiny", memory_mib=128, on_node="n1")
    assert (await pair.apply("web1", placement=APART)).warnings == ()
    reply = await pair.apply("web2", placement=APART)
    reason = "placement.apart web keeps VM web2 off node n1, which has web1"
    assert reply.warnings == (f"{reason}: the VM stays on its current node until it is migrated",)
    assert yaml.safe_load(reply.after)["placement"] == {"apart": ["web"]}
    shown = (await pair.call("VmService/GetVmStatus", r.GetVmStatusRequest(name="web2"))).vm
    assert (shown.node, reason in shown.status.message) == ("n1", True)
    with pytest.raises(BlixardError) as refusal:
        await pair.apply("web3", image="tiny", memory_mib=128, on_node="n1", placement=APART)
    assert (refusal.value.code, refusal.value.field) == (
        Code.FAILED_PRECONDITION,
        "spec.placement",
    )


async def test_clone_joins_no_placement_group_of_its_source(pair: InProcessNode) -> None:
    await pair.propose(c.CordonNode(node="n2"))
    await pair.apply("web1", image="tiny", memory_mib=128, on_node="n1", placement=APART)
    await pair.wait("web1", WaitCondition.STOPPED)
    request = r.CloneVmRequest(name="web1", spec=VmSpec(name="web2"))
    reply = await pair.call("VmService/CloneVm", request)
    assert (reply.vm.node, reply.vm.spec.placement.apart, reply.warnings) == ("n1", (), ())


async def test_import_is_placed_elsewhere_if_the_local_node_is_cordoned(
    pair: InProcessNode,
) -> None:
    await pair.apply("web1", image="tiny", memory_mib=128, on_node="n1")
    await pair.wait("web1", WaitCondition.STOPPED)
    exported = [
        part.data
        async for part in pair.stream("VmService/ExportVm", r.ExportVmRequest(name="web1"))
    ]

    async def imported(name: str) -> str:
        request = r.ImportVmRequest(name=name)
        reply = await pair.call("VmService/ImportVm", request, body=iter_chunks(b"".join(exported)))
        assert reply.vm.home == ""
        return str(reply.vm.node)

    assert await imported("web2") == "n1"
    await pair.propose(c.CordonNode(node="n1"))
    assert await imported("web3") == "n2"


async def test_concurrently_created_vms_are_spread(pair: InProcessNode) -> None:
    twin = replace(pair.state.nodes["n1"], name="n2")
    await pair.propose(c.PutNode(node=twin), "n2")
    options = {"image": "tiny", "memory_mib": 768, "state": DesiredState.STARTED}
    replies = await asyncio.gather(*(pair.apply(f"web{at}", **options) for at in range(14)))
    nodes = Counter(reply.vm.node for reply in replies if reply.vm)
    assert sorted(nodes.values()) in ([6, 8], [7, 7]), "n1 has the image"


async def test_concurrently_created_vms_respect_anti_affinity(pair: InProcessNode) -> None:
    for number in range(3, 24):
        await pair.join(number)
        twin = replace(pair.state.nodes["n1"], name=f"n{number}")
        await pair.propose(c.PutNode(node=twin), f"n{number}")
    options = {"image": "tiny", "memory_mib": 32, "placement": APART}
    replies = await asyncio.gather(*(pair.apply(f"web{at}", **options) for at in range(20)))
    assert len({reply.vm.node for reply in replies if reply.vm}) == 20


@pytest.mark.parametrize(
    ("placement", "expected_text"),
    [
        (PlacementSpec(apart=("Web",)), r"spec\.placement\.apart\[0\]: 'Web' is not valid"),
        (PlacementSpec(together=("a", "a")), r"spec\.placement\.together\[1\]: a is given twice"),
        (PlacementSpec(apart=("a",), together=("a",)), "a is also listed in together"),
        (
            PlacementSpec(node_labels={"": "x"}),
            r"spec\.placement\.node_labels: key '' is not valid",
        ),
    ],
)
async def test_invalid_placement_names_its_field(
    node: InProcessNode, placement: PlacementSpec, expected_text: str
) -> None:
    with pytest.raises(BlixardError, match=expected_text) as refusal:
        await node.apply("web1", image="tiny", placement=placement)
    assert refusal.value.code is Code.INVALID_ARGUMENT


async def test_policy_keeps_a_clone_off_a_node(pair: InProcessNode) -> None:
    placement = PlacementSpec(prefer_apart=("web",))
    await pair.apply("web1", image="tiny", memory_mib=128, on_node="n1", placement=placement)
    await pair.wait("web1", WaitCondition.STOPPED)
    spec = VmSpec(name="web2", placement=placement)
    request = r.ApplyVmRequest(spec=spec, clone_of="web1", dry_run=True)

    async def planned_node() -> str:
        reply = await pair.call(
            "VmService/ApplyVm", request, role=Role.OPERATOR, tenants=("default",)
        )
        return str(reply.planned.node)

    assert await planned_node() == "n2"
    text = (
        'forbid (principal, action, resource) when { resource has node && resource.node == "n2" };'
    )
    await pair.call("PolicyService/SetPolicy", SetPolicyRequest(name="not-n2", text=text))
    assert await planned_node() == "n1"
