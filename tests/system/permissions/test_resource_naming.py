"""Authorization does not depend on how a request names its resource.

The requests are generated from the method table: each method is called with each identifier that
its request has a field for. A real node with real handlers answers them.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.audit import DENIED, AuditEvent
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.requests.policies import SetPolicyRequest
from blixard.model.schedule import BackupScheduleSpec, PutSchedule, Retention
from blixard.model.vm import DesiredState, DiskSpec, VmSpec, WaitCondition
from blixard.model.vm_backup import VmBackup
from blixard.model.vm_recovery import DeleteOldDisk, OldDiskRecord
from blixard.schema.methods import BY_KEY, METHODS, Method, ResourceKind
from blixard.security.policy import BY_ROLE, Permission
from blixard.services.authz.actions import command_actions
from blixard.services.base.resources import resource_of
from tests.services.access.test_policies import SET, by_unix
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.transport.inproc import InprocTransport
from tests.support.vm.backups import (
    back_up,
    delete,
    expect_error,
    init,
    list_backups,
    restore,
    store_files,
    store_path,
    verify_backups,
)
from tests.support.vm.deleted import delete_and_retain
from tests.system.permissions.test_actions import set_policy
from tests.system.permissions.test_decision_table import decision, request_for

NAME, OLD_NAME = "guarded", "before"
LABELS = {"protected": "true"}
CONTENT = b"guarded" * 200
SHA256 = hashlib.sha256(CONTENT).hexdigest()
BY_NAME = 'resource.name like "guarded*"'
BY_LABEL = 'resource.labels.contains("protected=true")'
WRITE = 'Action::"vm.write"'
BACKUP_FIELDS = {"backup", "backups"}
CREATES = {"CreateVm", "ApplyVm", "ImportVm", "AdoptVm", "CreateVolume", "ApplyVolume"}
"""With a name that nothing has, these methods are about a new resource."""
UNNAMED = {"ListVmImages", "ListImageTransfers", "WatchImageTransfers", "ListVmImageCopies"}
UNNAMED |= {"ListImageCatalog"}
"""Their names and hashes are filters of a list, and a list is authorized as a whole."""


class Environment(NamedTuple):
    """A node whose VM `guarded` was backed up under an old name, before it got its label."""

    node: InProcessNode
    backup: VmBackup


class Case(NamedTuple):
    """One way to name a resource in a request.

    :param resource: the resource that the audit log must name. Empty if the identifier matches
        nothing.
    """

    naming: str
    method: Method
    request: Value
    resource: str


@pytest.fixture
async def env(tmp_path: Path) -> AsyncIterator[Environment]:
    node = InProcessNode(tmp_path)
    await node.start()
    await init(node)
    await node.upload(b"common" * 200, name="common")
    await node.apply(OLD_NAME, image="common", disks=(DiskSpec("data", 1),))
    await node.wait(OLD_NAME, WaitCondition.DEFINED)
    backup = await back_up(node, OLD_NAME)
    await node.apply(OLD_NAME, new_name=NAME, labels=LABELS)
    await node.until(lambda: node.vm(NAME).settled)
    yield Environment(node, backup)
    await node.stop()


async def begin_migration(node: InProcessNode) -> str:
    """Start migrating `guarded-too` to an unreachable node, and return the operation's ID."""
    await node.apply("guarded-too", image="common", labels=LABELS)
    await node.wait("guarded-too", WaitCondition.DEFINED)
    await node.join(8)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n8")), "n8")
    request = r.MigrateVmRequest(vm_name="guarded-too", target_node_id="n8")
    return str((await node.call("VmService/MigrateVm", request)).operation.id)


def methods_of(service: str, *fields: str) -> Iterator[Method]:
    """The methods of a service that policies apply to, and whose request has any of the fields."""
    for method in METHODS:
        named = set(fields) & set(method.request.__struct_fields__)
        by_policy = Permission(method.permission) in BY_ROLE and method.name not in UNNAMED
        if method.service == service and named and by_policy:
            yield method


def vm_cases(env: Environment, operation: str) -> Iterator[Case]:
    vm, resource = env.node.vm(NAME), f"vm/{NAME}"
    for method in methods_of("VmService", "name", "vm_name", "spec"):
        if method.resource is ResourceKind.DELETED_VM:
            yield Case("name", method, request_for(method, "guarded-gone"), "vm/guarded-gone")
            continue
        of_backups = method.where is BY_KEY["VmService/ListVmBackups"].where
        yield Case("name", method, request_for(method, NAME), resource)
        if method.name == "DeleteVmBackups":
            continue  # without IDs it is about no backup
        if method.name not in CREATES:
            old = request_for(method, OLD_NAME)
            yield Case("old name", method, old, resource if of_backups else "")
            yield Case("UUID", method, request_for(method, vm.uuid), "")
    for method in methods_of("VmService", *BACKUP_FIELDS):
        (field,) = BACKUP_FIELDS & set(method.request.__struct_fields__)
        given = {field: env.backup.id if field == "backup" else (env.backup.id,)}
        for name in (NAME, OLD_NAME, *[""] * (field == "backups")):
            request = replace(request_for(method, name), **given)
            yield Case(f"backup ID and name {name!r}", method, request, resource)
    for method in methods_of("UsageService", "vm_name"):
        yield Case("name", method, request_for(method, NAME), resource)
        yield Case("UUID", method, request_for(method, vm.uuid), "")
    for method in methods_of("OperationService", "id"):
        request = replace(request_for(method, ""), id=operation)
        yield Case("operation ID", method, request, "vm/guarded-too")
    renamed = r.ApplyVmRequest(spec=VmSpec(name=OLD_NAME), new_name=NAME)
    yield Case("old and new name", BY_KEY["VmService/ApplyVm"], renamed, resource)
    for key, clone in (
        ("ApplyVm", r.ApplyVmRequest(spec=VmSpec(name="new"), clone_of=NAME)),
        ("CloneVm", r.CloneVmRequest(name=NAME, spec=VmSpec(name="new"))),
    ):
        yield Case("source of a clone", BY_KEY[f"VmService/{key}"], clone, "vm/new")
    selectors: dict[str, Any] = {"vms": (NAME,), "labels": LABELS, "all_vms": True}
    for field, selector in selectors.items():
        spec = BackupScheduleSpec(name="s", every_seconds=60, keep=Retention(last=1))
        schedule = r.SetBackupScheduleRequest(spec=replace(spec, **{field: selector}))
        method = BY_KEY["BackupScheduleService/SetBackupSchedule"]
        yield Case(f"schedule with {field}", method, schedule, "schedule/s")


def other_cases(node: InProcessNode) -> Iterator[Case]:
    """Volumes, images and schedules, which have no labels."""
    apply = BY_KEY["VmService/ApplyVm"]
    for method in methods_of("VolumeService", "name"):
        yield Case("name", method, request_for(method, NAME), f"volume/{NAME}")
        if method.name not in CREATES:
            yield Case("UUID", method, request_for(method, node.state.volumes[NAME].uuid), "")
    attached = VmSpec(name="new", image="common", disks=(DiskSpec(NAME),))
    yield Case("disk of a VM", apply, r.ApplyVmRequest(spec=attached), "vm/new")
    for method in methods_of("VmImageService", "name"):
        yield Case("name and version", method, request_for(method, NAME), f"image/{NAME}:1")
    get = BY_KEY["VmImageService/GetVmImage"]
    yield Case("name", get, r.GetVmImageRequest(name=NAME), f"image/{NAME}:1")
    yield Case("hash", get, r.GetVmImageRequest(sha256=SHA256), f"image/{NAME}:1")
    for reference in (NAME, f"{NAME}:1", f"sha256:{SHA256}"):
        for field in ("image", "cdrom", "drivers"):
            spec = replace(VmSpec(name="new", image="common"), **{field: reference})
            yield Case(f"{field} {reference}", apply, r.ApplyVmRequest(spec=spec), "vm/new")
    for method in methods_of("BackupScheduleService", "name"):
        yield Case("name", method, request_for(method, NAME), f"schedule/{NAME}")


async def denied(node: InProcessNode) -> list[AuditEvent]:
    request = r.ListAuditEventsRequest()
    items = node.stream("AuditService/ListAuditEvents", request)
    return [item.event async for item in items if item.event.chain == DENIED]


@pytest.mark.parametrize("condition", [BY_NAME, BY_LABEL])
async def test_a_forbid_applies_however_the_resource_is_named(
    env: Environment, condition: str
) -> None:
    node = env.node
    await node.apply("guarded-gone", image="common", labels=LABELS)
    await delete_and_retain(node, "guarded-gone")
    cases = list(vm_cases(env, await begin_migration(node)))
    if condition == BY_NAME:
        await node.upload(CONTENT, name=NAME)
        await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name=NAME, size_mib=1))
        spec = BackupScheduleSpec(name=NAME, all_vms=True, every_seconds=60, paused=True)
        await node.propose(PutSchedule(spec=spec))
        cases += other_cases(node)
    assert {case.naming for case in cases} >= {"name", "old name", "UUID", "operation ID"}
    await set_policy(node, f"forbid (principal, action, resource) when {{ {condition} }};")
    before, mismatches = node.vm(NAME), []
    for number, case in enumerate(cases):
        # Denied reads are logged once per caller and resource, so each case has its own caller.
        caller = replace(ROLES[Role.ADMIN], name=f"case-{number}")
        try:
            code, *_ = await decision(InprocTransport(node.pipeline, caller), *case[1:3])
        except AssertionError:
            code = None
        lists_nothing = not case.resource and case.method.name in {
            "ListVmBackups",
            "ListBackupJobs",
        }
        expected = Code.PERMISSION_DENIED if case.resource else Code.NOT_FOUND
        if code is not (None if lists_nothing else expected):
            mismatches.append((case.method.key, case.naming, code))
    assert not mismatches
    logged = {event.principal.split()[0]: event.resource for event in await denied(node)}
    assert logged == {
        f"token:case-{number}": case.resource for number, case in enumerate(cases) if case.resource
    }
    assert node.vm(NAME) == before
    assert len(store_files(store_path(node), "backups")) == 1


@pytest.mark.parametrize(
    ("role", "policy"),
    [
        (Role.VIEWER, f"permit (principal, action in {WRITE}, resource) when {{ {BY_LABEL} }};"),
        (Role.VIEWER, f"permit (principal, action, resource) when {{ {BY_NAME} }};"),
        (Role.OPERATOR, 'forbid (principal, action, resource) unless { resource.node == "n1" };'),
    ],
)
async def test_a_permit_applies_however_a_backup_is_named(
    env: Environment, role: Role, policy: str
) -> None:
    node, backup = env
    await by_unix(node, SET, SetPolicyRequest(name="night", text=policy))
    for name in (NAME, OLD_NAME, ""):
        assert await verify_backups(node, name, backups=(backup.id,), role=role) == {backup.id: ""}
    assert (await delete(node, backup, role=role)).deleted == (backup.id,)


async def test_a_permit_with_an_exception_is_not_widened_by_an_id(env: Environment) -> None:
    node, backup = env
    action = 'action in [Action::"VmService/DeleteVmBackups"]'
    await set_policy(node, f"permit (principal, {action}, resource) unless {{ {BY_LABEL} }};")
    assert (
        await expect_error(delete(node, backup, role=Role.VIEWER))
    ).code is Code.PERMISSION_DENIED
    # A method that nothing permits is denied before the store is read.
    error = await expect_error(
        verify_backups(node, backups=(backup.id,), store="tape", role=Role.VIEWER)
    )
    assert error.code is Code.PERMISSION_DENIED


async def test_an_unreadable_backup_is_protected_too(env: Environment) -> None:
    node, backup = env
    (manifest,) = store_files(store_path(node), "backups")
    manifest.write_bytes(b"damaged")
    await set_policy(node, f"forbid (principal, action, resource) when {{ {BY_LABEL} }};")
    assert (await expect_error(delete(node, backup))).code is Code.PERMISSION_DENIED
    assert manifest.exists()


async def test_a_forbidden_backup_is_not_skipped_silently(env: Environment) -> None:
    node, older = env
    newer = await back_up(node, NAME)
    await node.apply(NAME, state=DesiredState.ABSENT)
    await node.wait(NAME, WaitCondition.ABSENT)
    await node.apply(NAME, image="common")
    allowed = await back_up(node, NAME)
    await set_policy(node, f"forbid (principal, action, resource) when {{ {BY_LABEL} }};")
    reply = await list_backups(node)
    assert reply.backups == (older, allowed)
    assert reply.warnings == ("1 of 3 backups are not listed, because policies deny access",)
    for call in (
        verify_backups(node),
        delete(node, older, newer),
        restore(node, NAME, backup=newer.id, new_name="copy"),
    ):
        assert (await expect_error(call)).code is Code.PERMISSION_DENIED
    assert len(store_files(store_path(node), "backups")) == 3


async def test_another_tenants_backup_stays_invisible_and_the_attempt_is_audited(
    env: Environment,
) -> None:
    node, backup = env
    other_tenant: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}
    await set_policy(node, f"forbid (principal, action, resource) when {{ {BY_LABEL} }};")
    assert not (await delete(node, backup, **other_tenant)).deleted
    assert (
        await expect_error(verify_backups(node, backups=(backup.id,), **other_tenant))
    ).code is Code.NOT_FOUND
    events = [(event.resource, event.tenant) for event in await denied(node)]
    assert events == [(f"vm/{OLD_NAME}", "default")] * 2


async def test_the_old_tenant_keeps_its_backups_after_a_vm_changes_tenant(env: Environment) -> None:
    node, backup = env
    await node.apply(NAME, new_tenant="acme")
    await set_policy(node, f"forbid (principal, action, resource) when {{ {BY_LABEL} }};")
    reply = await delete(node, backup, role=Role.OPERATOR, tenants=("default",))
    assert reply.deleted == (backup.id,)


async def test_an_old_disk_is_authorized_on_its_vm(env: Environment) -> None:
    vm, state = env.node.vm(NAME), env.node.state
    disk = OldDiskRecord(id="old", vm=vm.uuid, name=OLD_NAME, node="n2", at_ms=1)
    state = replace(state, old_disks=state.old_disks.insert(disk.id, disk))
    (action,) = command_actions(state, DeleteOldDisk(id=disk.id), "NodeService/DeleteOldDisk")
    assert action.resource == resource_of(vm)


async def test_an_operation_keeps_its_tenant_when_its_vm_is_gone(env: Environment) -> None:
    node = env.node
    operation = await begin_migration(node)
    await node.apply("guarded-too", state=DesiredState.ABSENT, force=True)
    await node.wait("guarded-too", WaitCondition.ABSENT)
    await set_policy(
        node, 'forbid (principal, action, resource) when { resource.tenant == "default" };'
    )
    with pytest.raises(BlixardError, match="by policy night"):
        await node.call("OperationService/GetOperation", r.GetOperationRequest(id=operation))
