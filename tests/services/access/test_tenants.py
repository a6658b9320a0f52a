"""Tenants: ownership of resources, and isolation between tenants."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.image import Placing
from blixard.model.replicated.commands import ChangeVm
from blixard.model.replicated.deleted_vms import UndeleteVm
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY, Kind, ResourceKind
from blixard.security.identity import local
from blixard.services.base.call import Call
from blixard.services.base.reserved_names import check_reserved_names
from blixard.services.base.resources import call_resources, named_records
from blixard.state import codec
from blixard.state.cluster import ClusterState
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks

ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}
OTHER: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("other",)}


@pytest.fixture
async def node(node: InProcessNode) -> InProcessNode:
    """tiny:1 is shared; `mine` and its volume are acme's, `plain` is the default tenant's."""
    alias = r.ApplyVmImageRequest(
        name="tiny", version="1", sha256=node.state.images["tiny:1"].sha256, tenant="shared"
    )
    assert (await node.call("VmImageService/ApplyVmImage", alias)).changed
    assert not (await node.call("VmImageService/ApplyVmImage", alias)).changed
    await node.apply("mine", image="tiny", disks=(DiskSpec(volume="data", size_mib=1),), **ACME)
    await node.apply("plain", image="tiny")
    await node.upload(b"own" * 400, name="own", **ACME)
    return node


async def refused(
    node: InProcessNode, key: str, request: Any, **overrides: Any
) -> tuple[Code, str, str]:
    with pytest.raises(BlixardError) as caught:
        if BY_KEY[key].kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL}:
            [item async for item in node.stream(key, request, **overrides)]
        else:
            await node.call(key, request, body=iter_chunks(b""), **overrides)
    return caught.value.code, caught.value.message, caught.value.field


async def test_resources_belong_to_the_tenant_of_their_creator(node: InProcessNode) -> None:
    assert [node.vm(name).owner for name in ("mine", "plain")] == ["acme", "default"]
    assert node.state.volumes["data"].owner == "acme"
    assert node.state.images["own:1"].owner == "acme"
    assert node.vm("plain").tenant is UNSET, "the default tenant is not encoded"
    assert codec.digest(codec.decode(codec.encode(node.state))) == node.digest()


async def test_lists_contain_only_what_the_caller_may_see(node: InProcessNode) -> None:
    async def visible(**overrides: Any) -> tuple[list[str], list[str], list[str]]:
        vms = await node.call("VmService/ListVms", r.ListVmsRequest(), **overrides)
        volumes = await node.call("VolumeService/ListVolumes", r.ListVolumesRequest(), **overrides)
        images = await node.call(
            "VmImageService/ListVmImages", r.ListVmImagesRequest(), **overrides
        )
        return (
            [vm.spec.name for vm in vms.vms],
            [volume.name for volume in volumes.volumes],
            [image.name for image in images.images],
        )

    assert await visible() == (["mine", "plain"], ["data"], ["own", "tiny"])
    assert await visible(**ACME) == (["mine"], ["data"], ["own", "tiny"])
    assert await visible(**OTHER) == ([], [], ["tiny"])
    filtered = await node.call("VmService/ListVms", r.ListVmsRequest(tenant="acme"))
    assert [(vm.spec.name, vm.tenant) for vm in filtered.vms] == [("mine", "acme")]
    status = await node.call(
        "ClusterService/GetClusterStatus", r.GetClusterStatusRequest(), **OTHER
    )
    assert (status.vms, status.images, status.nodes[0].vms) == (0, 1, 0)


NAMED = [
    key
    for key, method in BY_KEY.items()
    if method.service in {"VmService", "VolumeService", "VmImageService"}
    and "name" in method.request.__struct_fields__
    and "tenant" not in method.request.__struct_fields__
    and method.permission not in {"image.import_path", "member.write"}  # no tenant has these
    and method.name != "GetVmImageUpload"  # concerns the caller's upload, not an image
    and method.resource is not ResourceKind.BACKUPS  # also covers deleted VMs: see tests/backups
    and method.name != "ListBackupJobs"  # the name is a filter, as a restored VM may not exist yet
]


@pytest.mark.parametrize("key", NAMED)
async def test_resource_of_another_tenant_looks_like_a_missing_one(
    node: InProcessNode, key: str
) -> None:
    """The two errors differ only in the name."""
    fill = {
        "snapshot": "s",
        "image": "tiny:1",
        "new_name": "fresh",
        "on": ("*",),
        "version": "1",
        "size_mib": 2,
        "command": ("true",),
        "path": "/a",
        "timeout_seconds": 1,
        "conditions": (WaitCondition.RUNNING,),
    }
    cls = BY_KEY[key].request
    known = {name: value for name, value in fill.items() if name in cls.__struct_fields__}
    service = BY_KEY[key].service
    theirs = {"VmService": "mine", "VolumeService": "data", "VmImageService": "own"}[service]

    async def ask(name: str) -> tuple[Code, str, str]:
        code, message, field = await refused(node, key, cls(name=name, **known), **OTHER)
        return code, message.replace(name, "NAME"), field

    before = node.digest()
    assert await ask(theirs) == await ask("absent")
    assert (await ask(theirs))[0] is Code.NOT_FOUND
    assert node.vm("mine").deleting is False
    assert "own:1" in node.state.images
    assert before  # refusals are recorded, so the digest may change


async def test_spec_cannot_refer_to_resources_of_another_tenant(node: InProcessNode) -> None:
    for spec, code in (
        (VmSpec(name="a", image="own"), Code.NOT_FOUND),
        (VmSpec(name="a", image="tiny", cdrom="own"), Code.NOT_FOUND),
        (VmSpec(name="a", image="tiny", disks=(DiskSpec(volume="data"),)), Code.NOT_FOUND),
        (VmSpec(name="mine", image="tiny"), Code.ALREADY_EXISTS),
    ):
        request = r.CreateVmRequest(spec=spec)
        actual_code, message, _ = await refused(node, "VmService/CreateVm", request, **OTHER)
        assert actual_code is code
        assert "acme" not in message
        assert "own:1" not in message
    clone = r.CloneVmRequest(name="mine", spec=VmSpec(name="a"))
    assert (await refused(node, "VmService/CloneVm", clone, **OTHER))[0] is Code.NOT_FOUND
    gone = await node.apply("mine", state=DesiredState.ABSENT, **OTHER)
    assert not gone.changed
    assert not node.vm("mine").deleting


async def test_knowing_a_hash_does_not_give_access_to_the_content(node: InProcessNode) -> None:
    sha256 = node.state.images["own:1"].sha256
    request = r.ApplyVmImageRequest(name="stolen", version="1", sha256=sha256)
    assert (await node.call("VmImageService/ApplyVmImage", request, **OTHER)).needs_content
    with pytest.raises(BlixardError, match="sha256"):
        await node.upload(b"guess", name="stolen", sha256=sha256, **OTHER)
    sent = await node.upload(b"own" * 400, name="sent", sha256=sha256, **OTHER)
    assert (sent.image.tenant, sent.image.sha256) == ("other", sha256)
    with pytest.raises(BlixardError, match="belongs to another tenant") as caught:
        await node.upload(b"own" * 400, name="own", **OTHER)
    assert caught.value.code is Code.ALREADY_EXISTS


async def test_tenants_cannot_change_or_create_shared_images(
    node: InProcessNode,
) -> None:
    delete = r.DeleteVmImageRequest(name="tiny", version="1")
    code, message, _ = await refused(node, "VmImageService/DeleteVmImage", delete, **ACME)
    assert (code, "belong to shared" in message) == (Code.PERMISSION_DENIED, True)
    share = r.ApplyVmImageRequest(
        name="own", version="1", sha256=node.state.images["own:1"].sha256, tenant="shared"
    )
    refusal = await refused(node, "VmImageService/ApplyVmImage", share, **ACME)
    assert refusal[0] is Code.PERMISSION_DENIED
    back = replace(share, name="tiny", sha256=node.state.images["tiny:1"].sha256, tenant="default")
    await node.call("VmImageService/ApplyVmImage", back)
    assert node.state.images["tiny:1"].tenant is UNSET


async def test_tenant_can_export_a_shared_image_and_reapply_it_unchanged(
    node: InProcessNode,
) -> None:
    items = node.stream(
        "VmImageService/ExportVmImage", r.ExportVmImageRequest(name="tiny", version="1"), **ACME
    )
    data = b"".join([bytes(part.zeros) + part.data async for part in items])
    assert data == CONTENT
    listed = await node.call("VmImageService/ListVmImages", r.ListVmImagesRequest(), **ACME)
    image = next(item for item in listed.images if item.tenant == "shared")
    same = r.ApplyVmImageRequest(
        name=image.name,
        version=image.version,
        sha256=image.sha256,
        metadata=image.metadata,
        tenant=image.tenant,
        placing=image.placing,
        placing_mask=("replicas", "pins", "prefetch"),
    )
    before = node.state.images
    for request in (same, replace(same, dry_run=True)):
        reply = await node.call("VmImageService/ApplyVmImage", request, **ACME)
        assert (reply.changed, reply.needs_content, reply.before) == (False, False, reply.after)
        assert reply.image == image
    for other in (
        replace(same, metadata={"os": "mine"}),
        replace(same, sha256="ab" * 32),
        replace(same, tenant="acme"),
        replace(same, placing=Placing(replicas=2)),
        replace(same, absent=True),
    ):
        refusal = await refused(node, "VmImageService/ApplyVmImage", other, **ACME)
        assert refusal[0] is Code.PERMISSION_DENIED
    viewer = ACME | {"role": Role.VIEWER}
    refusal = await refused(node, "VmImageService/ApplyVmImage", same, **viewer)
    assert refusal[0] is Code.PERMISSION_DENIED
    assert node.state.images is before


async def test_caller_with_several_tenants_must_name_one_of_them(node: InProcessNode) -> None:
    both: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme", "other")}
    request = r.CreateVmRequest(spec=VmSpec(name="a", image="tiny"))
    refusal = await refused(node, "VmService/CreateVm", request, **both)
    assert refusal == (Code.INVALID_ARGUMENT, "missing: one of acme, other", "tenant")
    created = await node.call("VmService/CreateVm", replace(request, tenant="other"), **both)
    assert created.vm.tenant == "other"
    foreign_tenant = r.CreateVmRequest(spec=VmSpec(name="b", image="tiny"), tenant="third")
    assert (await refused(node, "VmService/CreateVm", foreign_tenant, **both))[
        0
    ] is Code.PERMISSION_DENIED
    moved = r.ApplyVmRequest(spec=VmSpec(name="a"), tenant="acme")
    refusal = await refused(node, "VmService/ApplyVm", moved)
    assert (refusal[0], refusal[2]) == (Code.FAILED_PRECONDITION, "tenant")


async def test_clone_stays_in_its_tenant_and_volumes_do_not_cross_tenants(
    node: InProcessNode,
) -> None:
    await node.apply("small", image="tiny", **ACME)
    await node.wait("small", WaitCondition.DEFINED)
    clone = r.CloneVmRequest(name="small", spec=VmSpec(name="copy"))
    assert (await node.call("VmService/CloneVm", clone)).vm.tenant == "acme"
    await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="free", size_mib=1))
    attach = r.UpdateVmRequest(spec=VmSpec(name="small", disks=(DiskSpec(volume="free"),)))
    code, message, _ = await refused(node, "VmService/UpdateVm", attach)
    assert (code, "belongs to tenant default" in message) == (Code.FAILED_PRECONDITION, True)


async def test_tenant_admin_cannot_call_cluster_wide_methods(node: InProcessNode) -> None:
    admin: dict[str, Any] = {"role": Role.ADMIN, "tenants": ("acme",)}
    for key in (
        "TokenService/CreateToken",
        "AuditService/VerifyAudit",
        "MemberService/BackupState",
    ):
        refusal = await refused(node, key, BY_KEY[key].request(), **admin)
        assert refusal[0] is Code.PERMISSION_DENIED
    assert (await node.upload(CONTENT, name="copy", **admin)).image.tenant == "acme"


async def test_image_that_others_use_is_kept_without_naming_their_vms(
    node: InProcessNode,
) -> None:
    await node.upload(b"own" * 400, name="same", **OTHER)
    await node.apply("hidden", image="same", **OTHER)
    delete = r.DeleteVmImageRequest(name="same", version="1")
    with pytest.raises(BlixardError, match="hidden"):
        await node.call("VmImageService/DeleteVmImage", delete, **OTHER)
    own = r.DeleteVmImageRequest(name="own", version="1")
    await node.call("VmImageService/DeleteVmImage", own, **ACME)
    given = r.ApplyVmImageRequest(
        name="same", version="1", sha256=node.state.images["same:1"].sha256, tenant="acme"
    )
    await node.call("VmImageService/ApplyVmImage", given)
    code, message, _ = await refused(node, "VmImageService/DeleteVmImage", delete, **ACME)
    assert (code, "hidden" in message) == (Code.FAILED_PRECONDITION, False), message


async def test_archive_does_not_touch_the_image_of_another_tenant(node: InProcessNode) -> None:
    await node.apply("small", image="tiny", **ACME)
    await node.wait("small", WaitCondition.DEFINED)
    items = node.stream("VmService/ExportVm", r.ExportVmRequest(name="small"), **ACME)
    data = b"".join([bytes(part.zeros) + part.data async for part in items])

    async def import_archive(name: str, **overrides: Any) -> Any:
        request = r.ImportVmRequest(name=name)
        return await node.call("VmService/ImportVm", request, body=iter_chunks(data), **overrides)

    key = (await import_archive("web", **ACME)).vm.image
    name, _, version = key.partition(":")
    label = r.ApplyVmImageRequest(
        name=name, version=version, sha256=node.state.images[key].sha256, metadata={"os": "debian"}
    )
    await node.call("VmImageService/ApplyVmImage", label, **ACME)
    await node.call("VmService/DeleteVm", r.DeleteVmRequest(name="web", force=True), **ACME)
    await node.until(lambda: node.state.vm("web") is None)
    before = node.state.images[key]
    with pytest.raises(BlixardError, match="belongs to another tenant") as caught:
        await import_archive("web", **OTHER)
    assert caught.value.code is Code.ALREADY_EXISTS
    assert node.state.images[key] == before
    assert (await import_archive("web2", **OTHER)).vm.tenant == "other"


async def test_image_name_without_a_version_never_selects_another_tenants_image(
    node: InProcessNode,
) -> None:
    await node.upload(b"theirs" * 200, version="9", tenant="acme")
    await node.apply("new", image="tiny")
    assert node.vm("new").image == "tiny:1"
    await node.apply("new", cdrom="tiny")
    assert node.vm("new").spec.cdrom == "tiny:1"
    await node.apply("theirs", image="tiny", tenant="acme")
    assert node.vm("theirs").image == "tiny:9"
    await node.upload(b"ours" * 200, version="10", tenant="shared")
    await node.apply("newer", image="tiny")
    assert node.vm("newer").image == "tiny:10"
    await node.upload(b"only" * 200, name="only", tenant="acme")
    with pytest.raises(
        BlixardError, match="to use the image of tenant acme, specify acme/only:1"
    ) as caught:
        await node.apply("other", image="only")
    assert caught.value.code is Code.NOT_FOUND
    await node.apply("other", image="acme/only")
    assert node.vm("other").image == "only:1"


@pytest.mark.parametrize(
    ("imported", "selected"),
    [
        (("13", "9", "12"), "13"),
        (("24.10", "24.04"), "24.10"),
        (("2027-01-02", "2026-12-31"), "2027-01-02"),
        (("13-20261231", "13", "12"), "13-20261231"),
        (("13", "testing", "12"), "12"),
    ],
)
async def test_image_name_selects_the_highest_of_numeric_versions(
    node: InProcessNode, imported: tuple[str, ...], selected: str
) -> None:
    for version in imported:
        await node.upload(version.encode() * 512, name="os", version=version)
    await node.apply("new", image="os")
    shown = await node.call("VmImageService/GetVmImage", r.GetVmImageRequest(name="os"))
    assert (node.vm("new").image, shown.image.version) == (f"os:{selected}", selected)


async def test_another_tenants_image_must_be_named_with_its_tenant(node: InProcessNode) -> None:
    await node.upload(b"only" * 200, name="only", tenant="acme")
    await node.apply("old", image="tiny", disk_mib=8, state=DesiredState.STOPPED)

    def rebuild(image: str) -> Any:
        request = r.RebuildVmRequest(name="old", image=image, dry_run=True)
        return node.call("VmService/RebuildVm", request)

    uses: tuple[Callable[[str], Any], ...] = (
        lambda image: node.apply("root", image=image),
        lambda image: node.apply("disc", image="tiny", cdrom=image),
        lambda image: node.apply("old", drivers=image),
        rebuild,
    )
    for use in uses:
        with pytest.raises(BlixardError, match="if you trust that image, specify acme/only:1"):
            await use("only:1")
        with pytest.raises(BlixardError, match="there is no image other/only:1"):
            await use("other/only:1")
        await use("acme/only:1")
    assert (node.vm("root").spec.image, node.vm("disc").spec.cdrom) == ("only:1", "only:1")
    # A task that describes an existing VM needs no edit.
    for image in ("only:1", "acme/only:1"):
        assert not (await node.apply("root", image=image)).changed
        assert not (await node.apply("disc", cdrom=image)).changed
    await node.apply("from-default", image="tiny:1", tenant="acme")
    await node.apply("hash", image=f"sha256:{node.state.images['only:1'].sha256}")
    with pytest.raises(BlixardError, match="there is no image acme/only:1"):
        request = r.CreateVmRequest(spec=VmSpec(name="theirs", image="acme/only:1"))
        await node.call("VmService/CreateVm", request, **OTHER)


async def test_name_used_by_another_tenant_is_refused_without_details(node: InProcessNode) -> None:
    disks = (DiskSpec(volume="data", size_mib=1),)
    for key, request, name in (
        ("CreateVm", r.CreateVmRequest(spec=VmSpec(name="mine", image="tiny")), "mine"),
        ("ApplyVm", r.ApplyVmRequest(spec=VmSpec(name="mine", image="tiny")), "mine"),
        ("ApplyVm", r.ApplyVmRequest(spec=VmSpec(name="mine", image="tiny"), dry_run=True), "mine"),
        ("CreateVm", r.CreateVmRequest(spec=VmSpec(name="a", image="tiny", disks=disks)), "data"),
    ):
        refusal = await refused(node, f"VmService/{key}", request, **OTHER)
        expected = (
            f"the name {name} is already in use: names are unique across the cluster, so choose "
            "another name"
        )
        assert refusal[:2] == (Code.ALREADY_EXISTS, expected)
    again = r.CreateVmRequest(spec=VmSpec(name="mine", image="tiny"))
    assert "VM mine already exists" in (await refused(node, "VmService/CreateVm", again, **ACME))[1]


@pytest.mark.parametrize("name", ["admitted", "blixard-verify-0123abcd-2"])
async def test_tenant_cannot_take_the_name_of_a_test_guest(node: InProcessNode, name: str) -> None:
    if name == "admitted":
        cordon = r.CordonNodeRequest(name="n1", admitted_vms=(name,))
        await node.call("NodeService/CordonNode", cordon)
    spec = VmSpec(name=name, image="tiny")
    for key, request in (
        ("CreateVm", r.CreateVmRequest(spec=spec)),
        ("ApplyVm", r.ApplyVmRequest(spec=spec, dry_run=True)),
    ):
        assert "is reserved" in (await refused(node, f"VmService/{key}", request, **ACME))[1]
    for body in (
        ChangeVm(uuid="u", expect_revision=1, spec=spec, new_name=name),
        UndeleteVm(uuid="u", expect_revision=1, name=name),
    ):
        with pytest.raises(BlixardError, match="is reserved"):
            check_reserved_names(node.state, body)
    await node.call("VmService/CreateVm", r.CreateVmRequest(spec=spec, tenant="acme"))
    assert node.vm(name).owner == "acme"


async def test_tenant_cannot_take_the_name_of_the_test_image(node: InProcessNode) -> None:
    with pytest.raises(BlixardError, match="is reserved"):
        await node.upload(b"new" * 400, name="blixard-verify-0123abcd", **ACME)


def test_empty_request_names_no_records() -> None:
    """Validation refuses such a request later."""
    for method in BY_KEY.values():
        call = Call(method=method, request=method.request(), principal=local(), transport="test")
        assert named_records(call, ClusterState()) == {}
        assert len(call_resources(call, ClusterState())) == 1


@pytest.mark.parametrize(
    ("caller", "reason"), [(ACME, Reason.NAME_IN_USE), (OTHER, Reason.NAME_UNAVAILABLE)]
)
async def test_reason_for_a_used_name_depends_on_whether_the_caller_sees_it(
    node: InProcessNode, caller: dict[str, Any], reason: Reason
) -> None:
    for key, request in (
        ("VmService/CreateVm", r.CreateVmRequest(spec=VmSpec(name="mine", image="tiny"))),
        ("VolumeService/CreateVolume", r.CreateVolumeRequest(name="data", size_mib=1)),
    ):
        with pytest.raises(BlixardError) as caught:
            await node.call(key, request, **caller)
        assert (caught.value.code, caught.value.reason) == (Code.ALREADY_EXISTS, reason), key


async def test_mac_used_by_another_tenant_is_refused_without_details(node: InProcessNode) -> None:
    mac = node.vm("mine").spec.nics[0].mac
    with pytest.raises(BlixardError) as caught:
        await node.apply("theirs", image="tiny", nics=(NicSpec(mac=mac),), **OTHER)
    expected = f"{mac} is taken: omit the MAC address to have a free one assigned"
    assert (caught.value.code, caught.value.message) == (Code.ALREADY_EXISTS, expected)
