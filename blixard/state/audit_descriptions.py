"""Describes commands for the audit log: the affected resource and the fields that changed.

A feature level is a version of the log's commands and rules. A level becomes active once every node
supports it.

A batch operation migrates several VMs: it drains a node, moves VMs back after a drain, or
rebalances the cluster.
"""

from __future__ import annotations

from typing import Any

from msgspec import UNSET
from msgspec.structs import asdict, replace

from blixard.model.governing import Amounts, BackupAmounts, ExtraAmounts, VmLimits
from blixard.model.image import Placing
from blixard.model.operation import ENDED, OperationState, StepRecord, StepState
from blixard.model.placement import BALANCING_FIELDS
from blixard.model.pool import DEFAULT_POOL
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.replicated.backup_operations import (
    AbandonBackupOperation,
    AdvanceBackupOperation,
    BeginBackupOperation,
    CancelBackupOperation,
)
from blixard.model.replicated.deleted_vms import PurgeDeletedVm, RemoveDeletedVm, UndeleteVm
from blixard.model.replicated.networks import DropNetwork, PutNetwork
from blixard.model.replicated.pools import DropPool, PutPool
from blixard.model.replicated.records import ImageRecord, TokenRecord, VmRecord
from blixard.model.replicated.security_groups import DropSecurityGroup, PutSecurityGroup
from blixard.model.replicated.sessions import CreateSession, EndSession, RedeemSignInLink
from blixard.model.schedule import DropSchedule, PutSchedule
from blixard.model.vm_fields import differing
from blixard.model.vm_recovery import DeleteOldDisk
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import (
    AUDIT_OWNERS_LEVEL,
    FORGETTING_LEVEL,
    MENDING_LEVEL,
    RELEASE_0_20_LEVEL,
    STREAMING_LEVEL,
    TEAMS_LEVEL,
    TELLING_LEVEL,
)
from blixard.state.vm.tenant_transfer import transferred_images


def vm_resource(state: ClusterState, body: Any) -> str:
    """Return the resource name of the VM with the command's `uuid`."""
    record = state.vms.get(body.uuid)
    return f"vm/{body.uuid if record is None else record.name}"


def image_replica_fields(
    state: ClusterState, command: c.Command, body: c.ReportImage | c.HoldImage
) -> tuple[str, ...]:
    """Return whether the node's image replica is damaged, repaired or complete."""
    if command.level < MENDING_LEVEL:
        return ()
    if isinstance(body, c.ReportImage) and body.damaged:
        return ("copy=damaged",)
    images = (image for image in state.images.values() if image.sha256 == body.sha256)
    repaired = any(body.node in image.damaged_on for image in images)
    return ("copy=mended" if repaired else "copy=whole",)


def image_resource(state: ClusterState, body: Any) -> str:
    """Return the resource name of the image with the command's `sha256`."""
    record = state.image_by_content(body.sha256)
    return f"image/{body.sha256 if record is None else record.key}"


def no_fields(before: ClusterState, command: c.Command, body: object) -> tuple[str, ...]:
    """Return no fields, for commands that the resource name describes fully."""
    return ()


def change_vm_fields(before: ClusterState, command: c.Command, body: c.ChangeVm) -> tuple[str, ...]:
    """Return the names of the changed spec fields, and the other values that the command sets."""
    if (old := before.vms.get(body.uuid)) is None:
        return ()
    changed_fields = [row.name for row in differing(old.spec, body.spec)]
    if body.user_data is not UNSET and command.level >= RELEASE_0_20_LEVEL:
        changed_fields.append("user_data")
    power: tuple[str, ...] = () if body.power is None else (f"power={body.power.value}",)
    if body.action and command.level >= RELEASE_0_20_LEVEL:
        power += (f"action={body.action.value}",)
    name = (f"name={body.new_name}",) if body.new_name else ()
    platform = () if body.platform is UNSET else (f"platform={body.platform}",)
    moved = () if body.tenant is UNSET else _tenant_transfer_fields(before, old, body, body.tenant)
    home = () if body.home is UNSET else (f"home={body.home}",)
    backups = (f"backups_from={body.backup_transfer.source}",) if body.backup_transfer else ()
    if body.logins is not UNSET:
        changed_fields += sorted(body.logins.after.differences(body.logins.before))
        changed_fields += ["first_boot_only"] if body.logins.first_boot_only else []
    return (*changed_fields, *platform, *power, *name, *home, *moved, *backups)


def _tenant_transfer_fields(
    before: ClusterState, old: VmRecord, body: c.ChangeVm, tenant: str
) -> tuple[str, ...]:
    """Return the new tenant, and the volumes and images that are transferred with the VM."""
    vm = replace(old, spec=body.spec, cdrom_sha256=body.cdrom_sha256 or UNSET)
    vm = replace(vm, drivers_sha256=body.drivers_after(old))
    volumes = (f"volume={disk.volume}" for disk in vm.spec.disks)
    images = (f"image={image.key}" for image in transferred_images(before, vm))
    return (f"tenant={tenant}", *volumes, *images)


def creation_fields(before: ClusterState, command: c.Command, body: object) -> tuple[str, ...]:
    """Return a field that marks a creation.

    The method's name is not enough, because one API method may create, change or delete a resource.
    """
    return ("created",) if command.level >= TELLING_LEVEL else ()


def deletion_fields(before: ClusterState, command: c.Command, body: object) -> tuple[str, ...]:
    """Mark a deletion."""
    return ("deleted",) if command.level >= TELLING_LEVEL else ()


def resize_fields(
    before: ClusterState, command: c.Command, body: c.ChangeVolume
) -> tuple[str, ...]:
    """Return the volume's new size, pool, node and deletion protection."""
    pool = () if body.pool is UNSET else (f"pool={body.pool or DEFAULT_POOL}",)
    fields = (f"size_mib={body.size_mib}", *pool, *([f"node={body.node}"] if body.node else []))
    if body.deletion_protection is not UNSET:
        fields += (f"deletion_protection={str(body.deletion_protection).lower()}",)
    return fields if command.level >= TELLING_LEVEL else ()


def put_image_fields(before: ClusterState, command: c.Command, body: c.PutImage) -> tuple[str, ...]:
    """Mark a new image, or return the changes to an existing image."""
    if command.level < TELLING_LEVEL:
        return ()
    if (old := before.images.get(body.image.key)) is None:
        return ("created",)
    metadata = ("metadata",) if old.metadata != body.image.metadata else ()
    moved = old.owner != body.image.owner
    return (*metadata, *((f"tenant={body.image.owner}",) if moved else ()))


def guest_access_fields(
    before: ClusterState, command: c.Command, body: c.NoteGuestAccess
) -> tuple[str, ...]:
    """Return the program that was run or the file that was accessed in the guest."""
    return (body.subject,)


def snapshot_fields(
    before: ClusterState, command: c.Command, body: c.CreateVmSnapshot | c.DeleteVmSnapshot
) -> tuple[str, ...]:
    """Return the snapshot's name, and whether the snapshot omits the memory."""
    is_disk_only = isinstance(body, c.CreateVmSnapshot) and body.disk_only is True
    return (f"snapshot={body.name}", *(("disk_only",) if is_disk_only else ()))


def revert_fields(before: ClusterState, command: c.Command, body: c.RevertVm) -> tuple[str, ...]:
    """Return the snapshot and the power state after the revert."""
    return (f"snapshot={body.snapshot}", f"power={body.power.value}")


def create_token_fields(
    before: ClusterState, command: c.Command, body: c.CreateToken
) -> tuple[str, ...]:
    """Return the token's name, role, tenants and lifetime.

    Other audit records identify a caller only by the token's name. These fields show what the token
    allowed, even after the token has been removed from the state.
    """
    if command.level < FORGETTING_LEVEL:
        return ()
    new = body.token
    fields = (f"name={new.name}", f"role={new.role.value}")
    if command.level < TELLING_LEVEL:
        return fields
    delegated = ("delegated",) if new.delegated is True else ()
    return (
        *fields,
        *_token_tenant_fields(new),
        *delegated,
        _ttl_field(new.created_at_ms, new.expires_at_ms),
    )


def revoke_token_fields(
    before: ClusterState, command: c.Command, body: c.RevokeToken
) -> tuple[str, ...]:
    """Return the revoked token's tenants and name. The audit log identifies callers by the name."""
    old = before.tokens.get(body.id)
    if old is None or command.level < TELLING_LEVEL:
        return ()
    tenants = _token_tenant_fields(old) if command.level >= TEAMS_LEVEL else ()
    return ("revoked", f"name={old.name}", *tenants)


def create_session_fields(
    before: ClusterState, command: c.Command, body: CreateSession
) -> tuple[str, ...]:
    """Return the user, role, tenants and lifetime of a new session or sign-in link."""
    return create_token_fields(before, command, c.CreateToken(token=body.token))


def session_fields(
    before: ClusterState, command: c.Command, body: RedeemSignInLink | EndSession
) -> tuple[str, ...]:
    """Return the session's tenants.

    Listing a tenant makes the audit record visible to callers who may read that tenant's audit log.
    """
    session = before.tokens.get(body.id)
    return () if session is None else _token_tenant_fields(session)


def _token_tenant_fields(token: TokenRecord) -> tuple[str, ...]:
    """Return the tenants that the token may act for."""
    return () if token.tenants is UNSET else tuple(f"tenant={name}" for name in token.tenants)


def enrolment_fields(
    before: ClusterState, command: c.Command, body: c.CreateEnrolment
) -> tuple[str, ...]:
    """Return the enrolment token's role, number of uses and lifetime."""
    if command.level < TELLING_LEVEL:
        return ()
    new = body.enrolment
    uses = f"uses={new.uses_left}"
    ttl = _ttl_field(new.created_at_ms, new.expires_at_ms)
    replaces = (f"replaces={new.replaces}",) if new.replaces else ()
    return (f"role={new.role.value}", uses, ttl, *replaces)


def policy_fields(before: ClusterState, command: c.Command, body: c.PutPolicy) -> tuple[str, ...]:
    """Return the complete new text of the policy."""
    return (f"text={body.policy.text}",) if command.level >= TELLING_LEVEL else ()


def quota_fields(before: ClusterState, command: c.Command, body: c.PutQuota) -> tuple[str, ...]:
    """Return the limits that changed, with their new values. 0 means unlimited."""
    if command.level < TELLING_LEVEL:
        return ()
    old = before.quotas.get(body.quota.tenant)
    old_limits = asdict(Amounts() if old is None else old.limits)
    old_limits |= asdict((old and old.backup_limits) or BackupAmounts())
    old_limits |= asdict((old and old.extra_limits) or ExtraAmounts())
    old_limits |= asdict((old and old.vm_limits) or VmLimits())
    new = asdict(body.quota.limits) | asdict(body.quota.backup_limits or BackupAmounts())
    new |= asdict(body.quota.extra_limits or ExtraAmounts())
    new |= asdict(body.quota.vm_limits or VmLimits())
    return tuple(f"{name}={limit}" for name, limit in new.items() if limit != old_limits[name])


def admit_member_fields(
    before: ClusterState, command: c.Command, body: c.AdmitMember
) -> tuple[str, ...]:
    """Return the new member's role and ID, and the enrolment token that it used."""
    enrolment_field = (f"enrolment={body.enrolment}",) if body.enrolment else ()
    witness = ("witness",) if body.member.is_witness else ()
    token = before.enrolments.get(body.enrolment)
    replaces = (f"replaces_id={token.replaces_id}",) if token and token.replaces else ()
    role = f"role={body.member.role.value}"
    return (role, f"id={body.member.id}", *enrolment_field, *witness, *replaces)


def change_member_fields(
    before: ClusterState, command: c.Command, body: c.ChangeMember
) -> tuple[str, ...]:
    """Return the new role, and markers if addresses or `paths` (peer ID and relays) changed."""
    role = () if body.role is None else (f"role={body.role.value}",)
    address = () if body.address is None else ("address",)
    standby = () if body.standby_addresses is UNSET else ("standby_addresses",)
    return (*role, *address, *standby, *(() if body.paths is UNSET else ("paths",)))


def remove_member_fields(
    before: ClusterState, command: c.Command, body: c.RemoveMember
) -> tuple[str, ...]:
    """Return the member's ID, and a marker if data that only this node had was given up."""
    return (f"id={body.id}", *(("data_lost",) if body.data_lost else ()))


def image_placement_fields(
    before: ClusterState, command: c.Command, body: c.PlaceImage
) -> tuple[str, ...]:
    """Return the image's placement settings that changed."""
    return tuple(
        f"{name}={_format_value(getattr(body.after, name))}"
        for name in Placing.__struct_fields__
        if getattr(body.before, name) != getattr(body.after, name)
    )


def image_rules_fields(
    before: ClusterState, command: c.Command, body: c.SetImageRules
) -> tuple[str, ...]:
    """Return all image rules that exist at the command's feature level."""
    rules = asdict(body.rules)
    if command.level < STREAMING_LEVEL:
        del rules["streaming"]
    return tuple(f"{name}={value}" for name, value in rules.items())


def platform_fields(
    before: ClusterState, command: c.Command, body: c.PutPlatform
) -> tuple[str, ...]:
    """Return the CPU baseline's number, machine type and CPU models."""
    new = body.platform
    cpus = (f"cpu={cpu.model}" for cpu in new.cpus)
    return (f"number={new.number}", f"machine={new.machine}", *cpus)


def operation_resource(before: ClusterState, body: Any) -> str:
    """Return the resource name of an operation's VM, or '' if the command is not audited.

    An `AdvanceOperation` command is audited only if it transfers the VM to the migration's target
    node or ends the operation.
    """
    operation = before.operations.get(body.id)
    if isinstance(body, c.AdvanceOperation):
        lasting = ENDED | {OperationState.COMPLETING}
        if body.seen is body.state or body.state not in lasting:
            return ""
    single_vm = operation is not None and operation.plan is UNSET
    return f"vm/{operation.name}" if operation is not None and single_vm else f"operation/{body.id}"


def begin_migration_fields(
    before: ClusterState, command: c.Command, body: c.BeginMigration
) -> tuple[str, ...]:
    """Return the migration's ID, source, target and type (such as live)."""
    record = body.operation
    return (
        f"operation={record.id}",
        f"from={record.source}",
        f"to={record.target}",
        f"way={record.way.value}",
        *(() if body.balancing_reason is UNSET else ("reason=load_balancing",)),
    )


def advance_operation_fields(
    before: ClusterState, command: c.Command, body: c.AdvanceOperation
) -> tuple[str, ...]:
    """Return the operation's new state. From COMPLETING on, the VM belongs to the target."""
    return (f"operation={body.id}", f"state={body.state.value}")


def cancel_operation_fields(
    before: ClusterState, command: c.Command, body: c.CancelOperation
) -> tuple[str, ...]:
    """Return the ID of the operation to cancel."""
    return (f"operation={body.id}", "cancelled")


def resolve_operation_fields(
    before: ClusterState, command: c.Command, body: c.ResolveOperation
) -> tuple[str, ...]:
    """Return the operation and the node whose host was confirmed to be off."""
    operation = before.operations.get(body.id)
    evidence = "host_is_off" if body.expired_renewal is UNSET else "lease_expired"
    return (
        f"operation={body.id}",
        *(() if operation is None else (f"{evidence}={operation.source}",)),
    )


def placement_rules_fields(
    before: ClusterState, command: c.Command, body: c.SetPlacementRules
) -> tuple[str, ...]:
    """Return the placement rules. The load balancing settings are included if they change."""
    omitted = BALANCING_FIELDS if body.balancing_author is UNSET else ()
    rules = asdict(body.rules)
    return tuple(f"{name}={value}" for name, value in rules.items() if name not in omitted)


def cordon_fields(before: ClusterState, command: c.Command, body: c.CordonNode) -> tuple[str, ...]:
    """Mark a cordon and return its reason and the VMs that it admits."""
    admitted = (f"admits={','.join(body.admitted_vms)}",) if body.admitted_vms else ()
    return ("cordoned", *((f"reason={body.reason}",) if body.reason else ()), *admitted)


def uncordon_fields(
    before: ClusterState, command: c.Command, body: c.UncordonNode
) -> tuple[str, ...]:
    """Mark an uncordon, and return the VMs that a drain had shut down and that now restart."""
    cordon = before.cordons.get(body.node)
    stopped = () if cordon is None or cordon.stopped is UNSET else cordon.stopped
    names = sorted(before.vms[uuid].name for uuid in stopped if uuid in before.vms)
    return ("uncordoned", f"starts={','.join(names)}") if names else ("uncordoned",)


def begin_plan_resource(before: ClusterState, body: c.BeginPlan) -> str:
    """Return the resource name of a batch operation.

    For a drain or a move back, the resource is the affected node.
    """
    node = body.operation.source or body.operation.target
    return f"node/{node}" if node else "cluster/balance"


def begin_plan_fields(
    before: ClusterState, command: c.Command, body: c.BeginPlan
) -> tuple[str, ...]:
    """Return the batch operation's ID, kind and number of VMs."""
    record = body.operation
    vms = 0 if record.plan is UNSET else len(record.plan.steps)
    fields = (f"operation={record.id}", record.kind.value, f"vms={vms}")
    return (*fields, "uncordoned") if body.uncordon else fields


def advance_plan_resource(before: ClusterState, body: c.AdvancePlan) -> str:
    """Return the VM that a step starts or stops, or the operation if it has ended.

    Return '' for other steps, because migrations have their own audit records.
    """
    if (step := _power_step(before, body)) is not None:
        vm = before.vms.get(step.vm)
        return f"vm/{step.name if vm is None else vm.name}"
    return f"operation/{body.id}" if body.state in ENDED else ""


def advance_plan_fields(
    before: ClusterState, command: c.Command, body: c.AdvancePlan
) -> tuple[str, ...]:
    """Return whether the step starts or stops its VM, or else the operation's final state."""
    if (step := _power_step(before, body)) is not None:
        return (f"operation={body.id}", step.way.value)
    return (f"state={body.state.value}",)


def _power_step(before: ClusterState, body: c.AdvancePlan) -> StepRecord | None:
    """Return the step with which this command starts or stops a VM, or None.

    The leader begins at most one such step per command.
    """
    record = before.operations.get(body.id)
    old = () if record is None or record.plan is UNSET else record.plan.steps
    for index, step in body.steps.items():
        begun = index >= len(old) or old[index].state is not step.state
        if step.state is StepState.RUNNING and begun and not step.moves:
            return step
    return None


def resource_owner(before: ClusterState, command: c.Command, resource: str) -> str:
    """Return the tenant that owns the resource, or '' for a cluster-wide resource.

    For a transfer between tenants this is the previous owner. The audit record's `tenant=` field
    names the new owner.
    """
    if command.level >= AUDIT_OWNERS_LEVEL and (owner := _record_owner(before, command.body)):
        return owner
    match body := command.body:
        case c.CreateVm() | c.ImportVm():
            return body.vm.owner
        case c.CreateVolume():
            return body.volume.owner
        case c.PutImage():
            old = before.images.get(body.image.key)
            known = old is not None and command.level >= TEAMS_LEVEL
            return old.owner if old is not None and known else body.image.owner
        case c.PutQuota():
            return body.quota.tenant
        case c.DropQuota() | NoteVmBackups() | PutSchedule():
            return body.tenant
        case PutSecurityGroup() | DropSecurityGroup():
            return body.tenant
        case DropSchedule() if body.name in before.schedules:
            return before.schedules[body.name].tenant
    kind, _, name = resource.partition("/")
    if kind == "vm":
        record: VmRecord | VolumeRecord | ImageRecord | None = before.vm(name)
    elif kind in {"volume", "image"}:
        record = (before.volumes if kind == "volume" else before.images).get(name)
    else:
        return ""
    return "" if record is None else record.owner


def _record_owner(before: ClusterState, body: c.Body) -> str:
    """Return the tenant of a command's network, pool, old disk, deleted VM or backup, or ''."""
    match body:
        case PutNetwork():
            return (before.networks.get(body.spec.name) or body).spec.tenant
        case PutPool():
            return (before.pools.get(body.spec.name) or body).spec.tenant
        case DropNetwork() if body.name in before.networks:
            return before.networks[body.name].spec.tenant
        case DropPool() if body.name in before.pools:
            return before.pools[body.name].spec.tenant
        case DeleteOldDisk() if body.id in before.old_disks:
            # The disk's VM may be deleted, and another tenant may have reused the VM's name.
            return before.old_disks[body.id].owner
        case BeginBackupOperation():
            return body.operation.tenant
        case AdvanceBackupOperation() | CancelBackupOperation() | AbandonBackupOperation():
            return before.backup_operations[body.id].tenant
        case UndeleteVm() | PurgeDeletedVm() | RemoveDeletedVm() if body.uuid in before.deleted_vms:
            return before.deleted_vms[body.uuid].vm.owner
    return ""


def _ttl_field(from_ms: int, to_ms: int) -> str:
    return f"ttl_seconds={(to_ms - from_ms) // 1000}" if to_ms else "ttl_seconds=never"


def _format_value(value: int | tuple[str, ...]) -> str:
    return str(value) if isinstance(value, int) else ",".join(value)
