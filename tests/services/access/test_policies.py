"""Cedar policies on a running node: validation, and immediate enforcement."""

from __future__ import annotations

import secrets
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.requests import policies as g
from blixard.model.vm import DesiredState, DiskSpec, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY
from blixard.security import tokens
from blixard.security.principal import Principal
from blixard.security.rate_limit import RateLimiter
from blixard.services.base.call import Call
from tests.services.two_nodes import pair
from tests.support.clusters.in_process_node import InProcessNode

SET, DELETE = "PolicyService/SetPolicy", "PolicyService/DeletePolicy"
NOTHING_FOR_TOKENS = 'forbid (principal, action, resource) when { principal.kind == "token" };'


async def by_unix(node: InProcessNode, key: str, request: object) -> object:
    """Call a method as root on the Unix socket."""
    call = Call(
        method=BY_KEY[key],
        request=request,  # type: ignore[arg-type]
        principal=node.pipeline.unix_principal(0),
        transport="test",
    )
    return await node.pipeline.unary(call)


async def test_policy_applies_from_creation_until_deletion(node: InProcessNode) -> None:
    await node.apply("web1", image="tiny")
    start = r.StartVmRequest(name="web1")
    with pytest.raises(BlixardError):
        await node.call("VmService/StartVm", start, role=Role.VIEWER)
    permit = (
        'permit (principal, action == Action::"VmService/StartVm", resource == Vm::"web1")\n'
        'when { principal.role == "viewer" };'
    )
    reply = await node.call(SET, g.SetPolicyRequest(name="starters", text=permit))
    assert (reply.changed, reply.policy.text) == (True, permit)
    assert not (await node.call(SET, g.SetPolicyRequest(name="starters", text=permit))).changed
    await node.call("VmService/StartVm", start, role=Role.VIEWER)
    with pytest.raises(BlixardError, match=r"lacks the permission vm\.write") as caught:
        await node.call("VmService/StopVm", r.StopVmRequest(name="web1"), role=Role.VIEWER)
    assert caught.value.reason == Reason.ROLE_REQUIRED
    await node.call(DELETE, g.DeletePolicyRequest(name="starters"))
    with pytest.raises(BlixardError, match=r"lacks the permission vm\.write"):
        await node.call("VmService/StartVm", start, role=Role.VIEWER)


async def test_policies_do_not_apply_on_the_unix_socket(node: InProcessNode) -> None:
    await by_unix(node, SET, g.SetPolicyRequest(name="oops", text=NOTHING_FOR_TOKENS))
    for key, request in (
        ("VmService/ListVms", r.ListVmsRequest()),
        (DELETE, g.DeletePolicyRequest(name="oops")),
    ):
        with pytest.raises(BlixardError, match="by policy oops") as caught:
            await node.call(key, request)
        assert caught.value.code is Code.PERMISSION_DENIED
        assert caught.value.reason == Reason.POLICY_FORBIDS
    admin = Principal(kind="token", name="ci", role=Role.ADMIN)
    with pytest.raises(BlixardError, match="by policy oops"):
        await node.pipeline.metrics_text(admin)
    await by_unix(node, DELETE, g.DeletePolicyRequest(name="oops"))
    await node.call("VmService/ListVms", r.ListVmsRequest())
    assert await node.pipeline.metrics_text(admin)


async def test_permit_policy_does_not_lift_a_tenant_restriction(node: InProcessNode) -> None:
    await node.apply("web1", image="tiny")
    permit = "permit (principal, action, resource);"
    await node.call(SET, g.SetPolicyRequest(name="all", text=permit))
    with pytest.raises(BlixardError) as caught:
        await node.call("VmService/StartVm", r.StartVmRequest(name="web1"), tenants=("acme",))
    assert caught.value.code is Code.NOT_FOUND
    with pytest.raises(BlixardError, match="is restricted to acme"):
        await node.call("TokenService/ListTokens", r.ListTokensRequest(), tenants=("acme",))


async def test_invalid_policy_is_refused(node: InProcessNode) -> None:
    bad = 'forbid (principal, action, resource) when { principal.rolle == "viewer" };'
    for key, request in (
        (SET, g.SetPolicyRequest(name="bad", text=bad)),
        ("PolicyService/CheckPolicy", g.CheckPolicyRequest(text=bad)),
    ):
        with pytest.raises(BlixardError, match="`rolle`") as caught:
            await node.call(key, request)
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "text")
    assert not node.state.policies
    checked = await by_unix(
        node, "PolicyService/CheckPolicy", g.CheckPolicyRequest(text=NOTHING_FOR_TOKENS)
    )
    assert checked.policies == 1
    listed = await node.call("PolicyService/ListPolicies", g.ListPoliciesRequest())
    assert {policy.name for policy in listed.policies} == {
        *(role.value for role in Role),
        "tenants",
    }
    with pytest.raises(BlixardError, match="too large"):
        await node.call(SET, g.SetPolicyRequest(name="bad", text="/" * 20_000))


async def test_policies_survive_a_restart(node: InProcessNode) -> None:
    await by_unix(node, SET, g.SetPolicyRequest(name="oops", text=NOTHING_FOR_TOKENS))
    await node.node.consensus.snapshot()
    await node.stop()
    await node.start()
    with pytest.raises(BlixardError, match="by policy oops"):
        await node.apply("a", image="tiny")


async def test_cloning_is_authorized_against_the_source_vm(node: InProcessNode) -> None:
    """Otherwise a caller could read the disk of a forbidden VM through a clone."""
    await node.apply("secret", image="tiny")
    await node.wait("secret", WaitCondition.DEFINED)
    forbid = 'forbid (principal, action, resource == Vm::"secret");'
    await node.call(SET, g.SetPolicyRequest(name="hands-off", text=forbid))
    for key, request in (
        ("VmService/CloneVm", r.CloneVmRequest(name="secret", spec=VmSpec(name="copy"))),
        ("VmService/ApplyVm", r.ApplyVmRequest(spec=VmSpec(name="copy"), clone_of="secret")),
    ):
        with pytest.raises(BlixardError, match="by policy hands-off") as caught:
            await node.call(key, request)
        assert caught.value.code is Code.PERMISSION_DENIED
    assert node.state.vm("copy") is None


async def test_creating_a_vm_is_authorized_against_its_image(node: InProcessNode) -> None:
    await node.upload(b"secret" * 300, name="secret")
    await node.apply("before", image="secret")
    forbid = (
        'forbid (principal, action == Action::"VmImageService/GetVmImage", resource)\n'
        'when { resource.name like "secret:*" };'
    )
    await node.call(SET, g.SetPolicyRequest(name="licence", text=forbid))
    for reference in ("secret", "secret:1", f"sha256:{node.state.images['secret:1'].sha256}"):
        spec = VmSpec(name="new", image=reference)
        for key, request in (
            ("VmService/CreateVm", r.CreateVmRequest(spec=spec)),
            ("VmService/ApplyVm", r.ApplyVmRequest(spec=spec)),
        ):
            with pytest.raises(BlixardError, match="on image secret:1 by policy licence") as caught:
                await node.call(key, request)
            assert caught.value.code is Code.PERMISSION_DENIED
    disc = VmSpec(name="other", image="tiny", cdrom="secret")
    with pytest.raises(BlixardError, match="by policy licence"):
        await node.call("VmService/CreateVm", r.CreateVmRequest(spec=disc))
    await node.apply("before", image="secret", vcpus=2)  # the VM already uses the image
    await node.apply("other", image="tiny")


async def test_clone_is_authorized_with_the_tenant_that_it_gets(node: InProcessNode) -> None:
    create = r.CreateVmRequest(spec=VmSpec(name="theirs", image="tiny:1"), tenant="acme")
    await node.call("VmService/CreateVm", create)
    await node.wait("theirs", WaitCondition.DEFINED)
    forbid = (
        'forbid (principal, action == Action::"VmService/CloneVm", resource)\n'
        'when { resource.tenant == "acme" && resource.name == "copy" };'
    )
    await node.call(SET, g.SetPolicyRequest(name="full", text=forbid))
    request = r.CloneVmRequest(name="theirs", spec=VmSpec(name="copy"))
    with pytest.raises(BlixardError, match="by policy full"):
        await node.call("VmService/CloneVm", request)


async def test_apply_of_a_completed_rename_is_authorized_by_the_new_name(
    node: InProcessNode,
) -> None:
    await node.apply("secret", image="tiny")
    forbid = 'forbid (principal, action, resource == Vm::"secret");'
    await node.call(SET, g.SetPolicyRequest(name="hands-off", text=forbid))
    request = r.ApplyVmRequest(spec=VmSpec(name="old", vcpus=2), new_name="secret")
    with pytest.raises(BlixardError, match="by policy hands-off"):
        await node.call("VmService/ApplyVm", request)
    assert node.vm("secret").spec.vcpus == 1


async def test_attaching_a_volume_is_authorized_against_the_volume(node: InProcessNode) -> None:
    await node.apply("has", image="tiny", disks=(DiskSpec(volume="db", size_mib=1),))
    await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="free", size_mib=1))
    forbid = "forbid (principal, action, resource) when { resource is Volume };"
    await node.call(SET, g.SetPolicyRequest(name="no-disks", text=forbid))
    free = (DiskSpec(volume="free"),)
    for key, request in (
        ("CreateVm", r.CreateVmRequest(spec=VmSpec(name="new", image="tiny", disks=free))),
        ("UpdateVm", r.UpdateVmRequest(spec=VmSpec(name="has", disks=free))),
    ):
        with pytest.raises(BlixardError, match="volume free by policy no-disks"):
            await node.call(f"VmService/{key}", request)
    await node.apply("has", vcpus=2, disks=(DiskSpec(volume="db"),))
    assert node.vm("has").spec.vcpus == 2


async def test_locked_out_admin_is_told_how_to_delete_the_policy(node: InProcessNode) -> None:
    await by_unix(node, SET, g.SetPolicyRequest(name="oops", text=NOTHING_FOR_TOKENS))
    for role, has_hint in ((Role.ADMIN, True), (Role.OPERATOR, False)):
        with pytest.raises(BlixardError) as caught:
            await node.call("VmService/ListVms", r.ListVmsRequest(), role=role)
        assert (
            "on a node without a token: sudo blixard policy delete oops" in str(caught.value)
        ) is has_hint
    forbid_list = 'forbid (principal, action == Action::"VmService/ListVms", resource);'
    await by_unix(node, SET, g.SetPolicyRequest(name="oops", text=forbid_list))
    with pytest.raises(BlixardError) as caught:
        await node.call("VmService/ListVms", r.ListVmsRequest())
    assert str(caught.value).endswith("denied read (ListVms) on vm by policy oops")


@pytest.mark.parametrize("action", ["action", 'action in Action::"policy.write"'])
async def test_policy_that_locks_out_all_admins_is_refused_over_the_network(
    node: InProcessNode, action: str
) -> None:
    text = f"forbid (principal, {action}, resource);"
    for key, request in (
        (SET, g.SetPolicyRequest(name="oops", text=text)),
        ("PolicyService/CheckPolicy", g.CheckPolicyRequest(text=text)),
    ):
        with pytest.raises(BlixardError, match="would lock out all administrators"):
            await node.call(key, request)
    assert not node.state.policies
    at_night = text.replace(";", " when { context.hour < 23 };")
    checked = await node.call("PolicyService/CheckPolicy", g.CheckPolicyRequest(text=at_night))
    assert not checked.warnings


async def test_locked_out_admins_are_named_until_the_last_is_refused(node: InProcessNode) -> None:
    _, stored = tokens.mint(secrets.token_bytes)
    token = r.CreateTokenRequest(stored.id, "ci", Role.ADMIN, secret_sha256=stored.secret_sha256)
    await node.call("TokenService/CreateToken", token)
    only_ci = 'forbid (principal, action, resource) when { principal.name == "ci" };'
    (warning,) = (await node.call(SET, g.SetPolicyRequest(name="a", text=only_ci))).warnings
    assert warning.endswith("change policies: token:ci")
    the_others = g.SetPolicyRequest(name="b", text=only_ci.replace("when", "unless"))
    with pytest.raises(BlixardError, match="would lock out all administrators"):
        await node.call(SET, the_others)
    assert (await node.call(SET, replace(the_others, name="a"))).changed


async def test_policy_that_can_never_match_gives_a_warning(node: InProcessNode) -> None:
    text = 'forbid (principal == Caller::"lab-ops", action, resource);'
    reply = await node.call(SET, g.SetPolicyRequest(name="lab", text=text))
    assert reply.changed
    assert reply.warnings[0].startswith('line 1, column 22: Caller::"lab-ops" matches no caller')
    checked = await node.call("PolicyService/CheckPolicy", g.CheckPolicyRequest(text=text))
    assert checked.warnings == reply.warnings


async def test_policies_can_match_labels_nodes_and_the_time(node: InProcessNode) -> None:
    await node.apply("db", image="tiny", labels={"protected": "true", "team": "a"})
    await node.apply("web", image="tiny")
    for condition in (
        'resource.labels.contains("protected=true")',
        'resource.node == "n1" && resource.name == "db"',
        'context.hour < 24 && context.weekday like "*day" && resource.name == "db"',
    ):
        text = 'forbid (principal, action == Action::"VmService/DeleteVm", resource)\n'
        await node.call(SET, g.SetPolicyRequest(name="keep", text=f"{text}when {{ {condition} }};"))
        with pytest.raises(BlixardError, match="DeleteVm"):
            await node.apply("db", state=DesiredState.ABSENT)
        assert (await node.apply("web", state=DesiredState.ABSENT, dry_run=True)).changed


async def test_new_vm_is_not_placed_on_a_forbidden_node(node: InProcessNode) -> None:
    text = 'forbid (principal, action, resource) when { resource.node == "n1" };'
    await node.call(SET, g.SetPolicyRequest(name="not-there", text=text))
    with pytest.raises(BlixardError, match="a policy forbids the VM on this node") as caught:
        await node.apply("web", image="tiny")
    assert caught.value.code is Code.PERMISSION_DENIED
    with pytest.raises(BlixardError, match="by policy not-there"):
        await node.apply("web", image="tiny", on_node="n1")


async def test_forbidden_node_cannot_become_the_home_node(node: InProcessNode) -> None:
    """Returning VMs to their home node would otherwise bypass the policy."""
    await node.apply("web", image="tiny", on_node="*")
    text = 'forbid (principal, action, resource) when { resource.node == "n1" };'
    await node.call(SET, g.SetPolicyRequest(name="not-there", text=text.replace("n1", "n2")))
    await node.join(2)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n2")), "n2")
    with pytest.raises(BlixardError, match="by policy not-there"):
        await node.apply("web", on_node="n2")
    assert not node.vm("web").home
    assert (await node.apply("web", on_node="n1")).changed


async def test_conditions_on_new_resources_are_evaluated_once_their_values_are_known(
    node: InProcessNode,
) -> None:
    """Rules such as "only on n1" depend on values that the request may leave open."""
    text = (
        'forbid (principal, action in Action::"vm.write", resource) when { resource.node != "n1" };'
        'forbid (principal, action == Action::"VmService/CreateVm", resource)\n'
        'unless { resource is Volume || resource.labels.contains("team=a") };'
    )
    await node.call(SET, g.SetPolicyRequest(name="rules", text=text))
    for spec, is_allowed in (
        (VmSpec(name="a", image="tiny", labels={"team": "a"}), True),
        (VmSpec(name="b", image="tiny"), False),
    ):
        for key, request in (
            ("ApplyVm", r.ApplyVmRequest(spec=spec, dry_run=True)),
            ("CreateVm", r.CreateVmRequest(spec=spec)),
        ):
            if is_allowed:
                await node.call(f"VmService/{key}", request)
                continue
            with pytest.raises(BlixardError) as caught:
                await node.call(f"VmService/{key}", request)
            assert caught.value.code is Code.PERMISSION_DENIED
    await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="v", size_mib=1))


async def test_list_is_authorized_once_not_per_item(node: InProcessNode) -> None:
    await node.apply("web1", image="tiny")
    for resource, is_allowed in (('resource == Vm::"web1"', True), ("resource", False)):
        text = f'forbid (principal, action == Action::"VmService/ListVms", {resource});'
        await node.call(SET, g.SetPolicyRequest(name="list", text=text))
        if is_allowed:
            assert len((await node.call("VmService/ListVms", r.ListVmsRequest())).vms) == 1
        else:
            with pytest.raises(BlixardError, match="by policy list"):
                await node.call("VmService/ListVms", r.ListVmsRequest())


async def test_label_protects_a_vm_only_if_removing_the_label_is_forbidden(
    node: InProcessNode,
) -> None:
    """A transfer to another tenant does not remove the protection either."""
    kept = 'when { resource.labels.contains("protected=true") };'
    await node.apply("web1", image="tiny", labels={"protected": "true"})
    text = f'forbid (principal, action == Action::"VmService/DeleteVm", resource) {kept}'
    await node.call(SET, g.SetPolicyRequest(name="kept", text=text))
    delete = r.DeleteVmRequest(name="web1", force=True)
    with pytest.raises(BlixardError, match="by policy kept"):
        await node.call("VmService/DeleteVm", delete)
    with pytest.raises(BlixardError, match="by policy kept"):
        await node.apply("web1", update_mask=("labels",), new_tenant="acme")
    both = f'{text}\nforbid (principal, action == Action::"VmService/UpdateVm", resource) {kept}'
    await node.call(SET, g.SetPolicyRequest(name="kept", text=both))
    with pytest.raises(BlixardError, match="by policy kept"):
        await node.apply("web1", update_mask=("labels",))
    await node.call(SET, g.SetPolicyRequest(name="kept", text=text))
    await node.apply("web1", update_mask=("labels",))
    await node.call("VmService/DeleteVm", delete)


async def test_policy_applies_on_every_node(node: InProcessNode, tmp_path: Path) -> None:
    async with pair(node, tmp_path / "n2") as both:
        setting = node._call(SET, g.SetPolicyRequest(name="oops", text=NOTHING_FOR_TOKENS))
        await both.routers[2].unary(replace(setting, principal=node.pipeline.unix_principal(0)))
        for router in both.routers.values():
            with pytest.raises(BlixardError, match="by policy oops"):
                await router.unary(node._call("VmService/ListVms", r.ListVmsRequest()))


async def test_rate_limit_applies_to_tokens_but_not_to_the_unix_socket(node: InProcessNode) -> None:
    node.pipeline._rates = RateLimiter(1, 1)
    text, stored = tokens.mint(secrets.token_bytes)
    request = r.CreateTokenRequest(
        id=stored.id, name="ci", role=Role.VIEWER, secret_sha256=stored.secret_sha256
    )
    for _ in range(20):
        await by_unix(node, "TokenService/ListTokens", r.ListTokensRequest())
    await by_unix(node, "TokenService/CreateToken", request)
    node.pipeline.authenticate(text)
    with pytest.raises(BlixardError, match="rate limit of 1 calls per second"):
        node.pipeline.authenticate(text)
