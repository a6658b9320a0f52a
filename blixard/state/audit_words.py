"""What the audit log says of a command: which thing it concerned, and what changed of it."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET
from msgspec.structs import asdict, replace

from blixard.model import command as c
from blixard.model.governing import Amounts, BackupAmounts
from blixard.model.image import Placing
from blixard.model.operation import ENDED, OperationState, StepRecord, StepState
from blixard.model.record import ImageRecord, TokenRecord, VmRecord
from blixard.model.schedule import DropSchedule, PutSchedule
from blixard.model.vm_backup_commands import NoteVmBackups
from blixard.model.vm_fields import differing
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.handover import images_with


def vm(state: ClusterState, body: Any) -> str:
    """The VM of the command's `uuid`, by name."""
    record = state.vms.get(body.uuid)
    return f"vm/{body.uuid if record is None else record.name}"


def copy(
    state: ClusterState, command: c.Command, body: c.ReportImage | c.HoldImage
) -> tuple[str, ...]:
    """What became of a node's copy."""
    if command.level < c.MENDING_LEVEL:
        return ()
    if isinstance(body, c.ReportImage) and body.damaged:
        return ("copy=damaged",)
    images = (image for image in state.images.values() if image.sha256 == body.sha256)
    mended = any(body.node in image.damaged_on for image in images)
    return ("copy=mended" if mended else "copy=whole",)


def image(state: ClusterState, body: Any) -> str:
    """The image of the command's `sha256`, by name."""
    record = state.image_by_content(body.sha256)
    return f"image/{body.sha256 if record is None else record.key}"


def nothing(before: ClusterState, command: c.Command, body: object) -> tuple[str, ...]:
    """The thing concerned says it all."""
    return ()


def changed(before: ClusterState, command: c.Command, body: c.ChangeVm) -> tuple[str, ...]:
    """The names of the fields, a platform, a power order, a new name and another home."""
    if (old := before.vms.get(body.uuid)) is None:
        return ()
    differ = [row.name for row in differing(old.spec, body.spec)]
    power = () if body.power is None else (f"power={body.power.value}",)
    name = (f"name={body.new_name}",) if body.new_name else ()
    platform = () if body.platform is UNSET else (f"platform={body.platform}",)
    moved = () if body.tenant is UNSET else _moved(before, old, body, body.tenant)
    home = () if body.home is UNSET else (f"home={body.home}",)
    return (*differ, *platform, *power, *name, *home, *moved)


def _moved(before: ClusterState, old: VmRecord, body: c.ChangeVm, tenant: str) -> tuple[str, ...]:
    """The new tenant, and what went there with the VM."""
    vm = replace(old, spec=body.spec, cdrom_sha256=body.cdrom_sha256 or UNSET)
    vm = replace(vm, drivers_sha256=body.drivers_after(old))
    volumes = (f"volume={disk.volume}" for disk in vm.spec.disks)
    images = (f"image={image.key}" for image in images_with(before, vm))
    return (f"tenant={tenant}", *volumes, *images)


def created(before: ClusterState, command: c.Command, body: object) -> tuple[str, ...]:
    """That it is new: the method may be one that also changes and deletes."""
    return ("created",) if command.level >= c.TELLING_LEVEL else ()


def deleted(before: ClusterState, command: c.Command, body: object) -> tuple[str, ...]:
    """That it was to go."""
    return ("deleted",) if command.level >= c.TELLING_LEVEL else ()


def resized(before: ClusterState, command: c.Command, body: c.ChangeVolume) -> tuple[str, ...]:
    """To what size."""
    return (f"size_mib={body.size_mib}",) if command.level >= c.TELLING_LEVEL else ()


def put_image(before: ClusterState, command: c.Command, body: c.PutImage) -> tuple[str, ...]:
    """That it is new, or what changed of it."""
    if command.level < c.TELLING_LEVEL:
        return ()
    if (old := before.images.get(body.image.key)) is None:
        return ("created",)
    metadata = ("metadata",) if old.metadata != body.image.metadata else ()
    moved = old.owner != body.image.owner
    return (*metadata, *((f"tenant={body.image.owner}",) if moved else ()))


def guest_access(
    before: ClusterState, command: c.Command, body: c.NoteGuestAccess
) -> tuple[str, ...]:
    """The program or the file."""
    return (body.subject,)


def snapshot(
    before: ClusterState, command: c.Command, body: c.CreateVmSnapshot | c.DeleteVmSnapshot
) -> tuple[str, ...]:
    """Its name."""
    return (f"snapshot={body.name}",)


def revert(before: ClusterState, command: c.Command, body: c.RevertVm) -> tuple[str, ...]:
    """Where to, and whether the VM runs then."""
    return (f"snapshot={body.snapshot}", f"power={body.power.value}")


def token(before: ClusterState, command: c.Command, body: c.CreateToken) -> tuple[str, ...]:
    """Its name and role: the state forgets it one day, and callers are recorded by name."""
    if command.level < c.FORGETTING_LEVEL:
        return ()
    new = body.token
    found = (f"name={new.name}", f"role={new.role.value}")
    if command.level < c.TELLING_LEVEL:
        return found
    delegated = ("delegated",) if new.delegated is True else ()
    return (*found, *_tenants(new), *delegated, _ends(new.created_at_ms, new.expires_at_ms))


def revoked(before: ClusterState, command: c.Command, body: c.RevokeToken) -> tuple[str, ...]:
    """The name that its callers were recorded by."""
    old = before.tokens.get(body.id)
    if old is None or command.level < c.TELLING_LEVEL:
        return ()
    tenants = _tenants(old) if command.level >= c.TEAMS_LEVEL else ()
    return ("revoked", f"name={old.name}", *tenants)


def _tenants(token: TokenRecord) -> tuple[str, ...]:
    """Those that it may act for."""
    return () if token.tenants is UNSET else tuple(f"tenant={name}" for name in token.tenants)


def enrolment(before: ClusterState, command: c.Command, body: c.CreateEnrolment) -> tuple[str, ...]:
    """As what hosts may join by it, how many, and how long."""
    if command.level < c.TELLING_LEVEL:
        return ()
    new = body.enrolment
    uses = f"uses={new.uses_left}"
    return (f"role={new.role.value}", uses, _ends(new.created_at_ms, new.expires_at_ms))


def policy(before: ClusterState, command: c.Command, body: c.PutPolicy) -> tuple[str, ...]:
    """What it says now, as a whole."""
    return (f"text={body.policy.text}",) if command.level >= c.TELLING_LEVEL else ()


def quota(before: ClusterState, command: c.Command, body: c.PutQuota) -> tuple[str, ...]:
    """The limits that changed, and to what; 0 is none."""
    if command.level < c.TELLING_LEVEL:
        return ()
    old = before.quotas.get(body.quota.tenant)
    had = asdict(Amounts() if old is None else old.limits)
    had |= asdict((old and old.backup_limits) or BackupAmounts())
    new = asdict(body.quota.limits) | asdict(body.quota.backup_limits or BackupAmounts())
    return tuple(f"{name}={limit}" for name, limit in new.items() if limit != had[name])


def admitted(before: ClusterState, command: c.Command, body: c.AdmitMember) -> tuple[str, ...]:
    """As what a host joined, and by which enrolment token."""
    by = (f"enrolment={body.enrolment}",) if body.enrolment else ()
    return (f"role={body.member.role.value}", f"id={body.member.id}", *by)


def member(before: ClusterState, command: c.Command, body: c.ChangeMember) -> tuple[str, ...]:
    """The new role; of an address, that it is new."""
    role = () if body.role is None else (f"role={body.role.value}",)
    return role if body.address is None else (*role, "address")


def removed(before: ClusterState, command: c.Command, body: c.RemoveMember) -> tuple[str, ...]:
    """Its number, and whether what only it had was given up."""
    return (f"id={body.id}", *(("data_lost",) if body.data_lost else ()))


def placing(before: ClusterState, command: c.Command, body: c.PlaceImage) -> tuple[str, ...]:
    """Where else the image is to be."""
    return tuple(
        f"{name}={_listed(getattr(body.after, name))}"
        for name in Placing.__struct_fields__
        if getattr(body.before, name) != getattr(body.after, name)
    )


def image_rules(before: ClusterState, command: c.Command, body: c.SetImageRules) -> tuple[str, ...]:
    """All of them."""
    return tuple(f"{name}={value}" for name, value in asdict(body.rules).items())


def platform(before: ClusterState, command: c.Command, body: c.PutPlatform) -> tuple[str, ...]:
    """Its number, machine type and CPUs."""
    new = body.platform
    cpus = (f"cpu={cpu.model}" for cpu in new.cpus)
    return (f"number={new.number}", f"machine={new.machine}", *cpus)


def operation(before: ClusterState, body: Any) -> str:
    """The VM of an operation; '' for a step that changes nothing for good."""
    found = before.operations.get(body.id)
    if isinstance(body, c.AdvanceOperation):
        lasting = ENDED | {OperationState.COMPLETING}
        if body.seen is body.state or body.state not in lasting:
            return ""
    of_one = found is not None and found.plan is UNSET
    return f"vm/{found.name}" if found is not None and of_one else f"operation/{body.id}"


def migration(before: ClusterState, command: c.Command, body: c.BeginMigration) -> tuple[str, ...]:
    """Where from, where to, and how."""
    one = body.operation
    return (f"operation={one.id}", f"from={one.source}", f"to={one.target}", f"way={one.way.value}")


def advanced(before: ClusterState, command: c.Command, body: c.AdvanceOperation) -> tuple[str, ...]:
    """How far it is; the VM is the target's from COMPLETING on."""
    return (f"operation={body.id}", f"state={body.state.value}")


def cancelled(before: ClusterState, command: c.Command, body: c.CancelOperation) -> tuple[str, ...]:
    """What was to end."""
    return (f"operation={body.id}", "cancelled")


def host_is_off(
    before: ClusterState, command: c.Command, body: c.ResolveOperation
) -> tuple[str, ...]:
    """Whose host was said to be off."""
    found = before.operations.get(body.id)
    return (f"operation={body.id}", *(() if found is None else (f"host_is_off={found.source}",)))


def placement_rules(
    before: ClusterState, command: c.Command, body: c.SetPlacementRules
) -> tuple[str, ...]:
    """All of them."""
    return tuple(f"{name}={value}" for name, value in asdict(body.rules).items())


def cordoned(before: ClusterState, command: c.Command, body: c.CordonNode) -> tuple[str, ...]:
    """That it takes no VMs, and why."""
    return ("cordoned", *((f"reason={body.reason}",) if body.reason else ()))


def uncordoned(before: ClusterState, command: c.Command, body: c.UncordonNode) -> tuple[str, ...]:
    """That it takes VMs again, and which start with that."""
    cordon = before.cordons.get(body.node)
    stopped = () if cordon is None or cordon.stopped is UNSET else cordon.stopped
    names = sorted(before.vms[uuid].name for uuid in stopped if uuid in before.vms)
    return ("uncordoned", f"starts={','.join(names)}") if names else ("uncordoned",)


def planned(before: ClusterState, body: c.BeginPlan) -> str:
    """The node that is drained, or gets its VMs back."""
    node = body.operation.source or body.operation.target
    return f"node/{node}" if node else "cluster/balance"


def plan(before: ClusterState, command: c.Command, body: c.BeginPlan) -> tuple[str, ...]:
    """What begins, and with how many VMs."""
    one = body.operation
    vms = 0 if one.plan is UNSET else len(one.plan.steps)
    said = (f"operation={one.id}", one.kind.value, f"vms={vms}")
    return (*said, "uncordoned") if body.uncordon else said


def plan_step(before: ClusterState, body: c.AdvancePlan) -> str:
    """The VM that is ordered on or off, or the operation where that is over; '' for other steps:
    moves have records of their own.
    """
    if (step := _order(before, body)) is not None:
        vm = before.vms.get(step.vm)
        return f"vm/{step.name if vm is None else vm.name}"
    return f"operation/{body.id}" if body.state in ENDED else ""


def plan_state(before: ClusterState, command: c.Command, body: c.AdvancePlan) -> tuple[str, ...]:
    """What is ordered, or how it ended."""
    if (step := _order(before, body)) is not None:
        return (f"operation={body.id}", step.way.value)
    return (f"state={body.state.value}",)


def _order(before: ClusterState, body: c.AdvancePlan) -> StepRecord | None:
    """The step by which a VM is ordered on or off; a leader begins one at a time."""
    one = before.operations.get(body.id)
    old = () if one is None or one.plan is UNSET else one.plan.steps
    for place, step in body.steps.items():
        begun = place >= len(old) or old[place].state is not step.state
        if step.state is StepState.RUNNING and begun and not step.moves:
            return step
    return None


def owner(before: ClusterState, command: c.Command, resource: str) -> str:
    """The tenant whose the resource is; '' for what is the whole cluster's.

    Of what moves that is who loses it: a field names the new one.
    """
    match body := command.body:
        case c.CreateVm() | c.ImportVm():
            return body.vm.owner
        case c.CreateVolume():
            return body.volume.owner
        case c.PutImage():
            old = before.images.get(body.image.key)
            known = old is not None and command.level >= c.TEAMS_LEVEL
            return old.owner if old is not None and known else body.image.owner
        case c.PutQuota():
            return body.quota.tenant
        case c.DropQuota() | NoteVmBackups() | PutSchedule():
            return body.tenant
        case DropSchedule() if body.name in before.schedules:
            return before.schedules[body.name].tenant
    kind, _, name = resource.partition("/")
    if kind == "vm":
        found: VmRecord | VolumeRecord | ImageRecord | None = before.vm(name)
    elif kind in {"volume", "image"}:
        found = (before.volumes if kind == "volume" else before.images).get(name)
    else:
        return ""
    return "" if found is None else found.owner


def _ends(from_ms: int, to_ms: int) -> str:
    return f"ttl_seconds={(to_ms - from_ms) // 1000}" if to_ms else "ttl_seconds=never"


def _listed(value: int | tuple[str, ...]) -> str:
    return str(value) if isinstance(value, int) else ",".join(value)
