"""The command table, with one row per command type. `apply`, auditing and proposers read it.

To add a command, define its class, add the class to `Body` in :mod:`blixard.model.command`, write
its rule, and add a row here.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from blixard.model import command as c
from blixard.model import schedule as s
from blixard.model import vm_recovery as recovery
from blixard.model.disk_damage import ReportDiskDamage
from blixard.model.standby import PROTECT_LEVEL, LoseStandby, ReportStandbys
from blixard.model.vm_backup_commands import BACKUPS_LEVEL, NoteVmBackups, VmRestored
from blixard.state import audit_descriptions as words
from blixard.state import failover, feature_levels, liveness
from blixard.state.access import policies, quotas, tokens
from blixard.state.backup import imports as archives
from blixard.state.backup import restores, schedules
from blixard.state.cluster import ClusterState
from blixard.state.images import records as images
from blixard.state.images import replicas
from blixard.state.migration import drain as plans
from blixard.state.migration import operations
from blixard.state.nodes import clock_skew, enrolments, members, nodes
from blixard.state.placement import capacity, cordons, platforms
from blixard.state.replication import old_disks, split_brains
from blixard.state.replication import replicas as standbys
from blixard.state.vm import addresses, clones, disk_damage, permits, snapshots, volumes
from blixard.state.vm import lifecycle as vms


def _any_member(state: ClusterState, command: c.Command, body: object) -> None:
    """Allow any node to propose the command, for a caller or on its own behalf."""


class Row(NamedTuple):
    """The rule, audit description and restrictions of one command type.

    `rule` returns the next state and the key of the affected record. `about` names the resource for
    the audit log. If `about` is empty the command is not audited, which suits observations such as
    a node's reports on its guests or the leader's reports on nodes. `details` returns the audit
    record's fields. `proposer` refuses nodes that may not propose the command. `level` is the
    feature level that a node must support to read the command.
    """

    rule: Callable[[ClusterState, c.Command, Any], tuple[ClusterState, str]]
    about: str | Callable[[ClusterState, Any], str]
    details: Callable[[ClusterState, c.Command, Any], tuple[str, ...]] = words.nothing
    proposer: Callable[[ClusterState, c.Command, Any], None] = _any_member
    level: int = 1


COMMANDS: Mapping[type, Row] = {
    c.Initialise: Row(nodes.initialise, "cluster/{0.cluster_id}"),
    c.PutNode: Row(nodes.put, "node/{0.node.name}", proposer=nodes.itself),
    c.CreateVm: Row(vms.create, "vm/{0.vm.name}", words.created),
    c.ChangeVm: Row(vms.change, words.vm, words.changed),
    c.DeleteVm: Row(vms.delete, words.vm, words.deleted),
    c.RemoveVm: Row(vms.remove, words.vm, proposer=permits.its_node),
    c.ReportVm: Row(vms.report, "", proposer=permits.its_node),
    c.PutImage: Row(images.put, "image/{0.image.key}", words.put_image, proposer=images.its_holder),
    c.DropImage: Row(images.drop, "image/{0.name}:{0.version}", words.deleted),
    c.CreateToken: Row(tokens.create, "token/{0.token.id}", words.token),
    c.RevokeToken: Row(tokens.revoke, "token/{0.id}", words.revoked),
    c.SealVm: Row(vms.seal, words.vm, proposer=permits.its_node),
    c.ReportImage: Row(images.report, words.image, words.copy, proposer=images.holder),
    c.NoteGuestAccess: Row(
        vms.note_guest_access, words.vm, words.guest_access, proposer=permits.its_node
    ),
    c.CreateVmSnapshot: Row(snapshots.create, words.vm, words.snapshot),
    c.DeleteVmSnapshot: Row(snapshots.delete, words.vm, words.snapshot),
    c.RevertVm: Row(snapshots.revert, words.vm, words.revert),
    c.ReportVmSnapshot: Row(snapshots.report, "", proposer=permits.its_node),
    c.CreateVolume: Row(volumes.create, "volume/{0.volume.name}", words.created),
    c.ChangeVolume: Row(volumes.change, "volume/{0.name}", words.resized),
    c.DeleteVolume: Row(volumes.delete, "volume/{0.name}", words.deleted),
    c.RemoveVolume: Row(volumes.remove, "volume/{0.name}", proposer=volumes.its_node),
    c.ReportVolume: Row(volumes.report, "", proposer=volumes.its_node),
    c.ReleaseVolumes: Row(volumes.release, words.vm, proposer=permits.its_node),
    c.CloneMade: Row(clones.made, words.vm, proposer=permits.its_node),
    c.ImportVm: Row(
        archives.import_vm, "vm/{0.vm.name}", archives.arrival, proposer=images.its_holder
    ),
    NoteVmBackups: Row(restores.note, restores.about, restores.noted, level=BACKUPS_LEVEL),
    VmRestored: Row(restores.restored, "", proposer=permits.its_node, level=BACKUPS_LEVEL),
    c.CreateEnrolment: Row(enrolments.create, "enrolment/{0.enrolment.id}", words.enrolment),
    c.RevokeEnrolment: Row(enrolments.revoke, "enrolment/{0.id}"),
    c.AdmitMember: Row(members.admit, "member/{0.member.name}", words.admitted),
    c.ChangeMember: Row(members.change, "member/{0.name}", words.member),
    c.RemoveMember: Row(members.remove, "member/{0.name}", words.removed),
    c.ActivateLevel: Row(feature_levels.activate, "level/{0.level}"),
    c.PutPolicy: Row(policies.put, "policy/{0.policy.name}", words.policy, level=c.TENANTS_LEVEL),
    c.DropPolicy: Row(policies.drop, "policy/{0.name}", words.deleted, level=c.TENANTS_LEVEL),
    c.PutQuota: Row(quotas.put, "quota/{0.quota.tenant}", words.quota, level=c.TENANTS_LEVEL),
    c.DropQuota: Row(quotas.drop, "quota/{0.tenant}", words.deleted, level=c.TENANTS_LEVEL),
    s.PutSchedule: Row(
        schedules.put, "schedule/{0.spec.name}", schedules.changed, level=s.SCHEDULES_LEVEL
    ),
    s.DropSchedule: Row(
        schedules.drop, "schedule/{0.name}", words.deleted, level=s.SCHEDULES_LEVEL
    ),
    s.BeginRun: Row(schedules.begin, "", proposer=permits.its_node, level=s.SCHEDULES_LEVEL),
    s.EndRun: Row(
        schedules.end, words.vm, schedules.ended, permits.its_node, level=s.SCHEDULES_LEVEL
    ),
    c.PlaceImage: Row(
        replicas.place, "image/{0.name}:{0.version}", words.placing, level=c.PLACING_LEVEL
    ),
    c.HoldImage: Row(
        replicas.hold, words.image, words.copy, proposer=images.holder, level=c.PLACING_LEVEL
    ),
    c.DropReplica: Row(replicas.drop, words.image, proposer=images.holder, level=c.PLACING_LEVEL),
    c.SetImageRules: Row(
        replicas.set_rules, "cluster/images", words.image_rules, level=c.PLACING_LEVEL
    ),
    c.NoteSilence: Row(liveness.note, "", level=c.SILENCE_LEVEL),
    c.ReportClock: Row(clock_skew.report, "", level=c.INTEGRITY_LEVEL),
    c.PutPlatform: Row(platforms.put, "cluster/platform", words.platform, level=c.PLATFORM_LEVEL),
    c.GiveAddresses: Row(addresses.give, "", proposer=permits.its_node, level=c.ADDRESSES_LEVEL),
    c.BeginMigration: Row(
        operations.begin, "vm/{0.operation.name}", words.migration, level=c.MOVING_LEVEL
    ),
    c.AdvanceOperation: Row(
        operations.advance,
        words.operation,
        words.advanced,
        proposer=operations.who_takes_part,
        level=c.MOVING_LEVEL,
    ),
    c.CancelOperation: Row(
        operations.cancel, words.operation, words.cancelled, level=c.MOVING_LEVEL
    ),
    c.ResolveOperation: Row(
        operations.resolve, words.operation, words.host_is_off, level=c.MOVING_LEVEL
    ),
    c.ExpireOperation: Row(
        operations.expire, words.operation, operations.expired, level=c.INTEGRITY_LEVEL
    ),
    c.TidyOperation: Row(operations.tidy, "", proposer=operations.itself, level=c.MOVING_LEVEL),
    c.SetPlacementRules: Row(
        capacity.set_rules, "cluster/placement", words.placement_rules, level=c.PLACEMENT_LEVEL
    ),
    c.ReportRoom: Row(capacity.report_room, "", proposer=capacity.itself, level=c.PLACEMENT_LEVEL),
    c.CordonNode: Row(cordons.cordon, "node/{0.node}", words.cordoned, level=c.PLACEMENT_LEVEL),
    c.UncordonNode: Row(plans.uncordon, "node/{0.node}", words.uncordoned, level=c.PLACEMENT_LEVEL),
    c.BeginPlan: Row(plans.begin, words.planned, words.plan, level=c.PLACEMENT_LEVEL),
    c.AdvancePlan: Row(plans.advance, words.plan_step, words.plan_state, level=c.PLACEMENT_LEVEL),
    ReportStandbys: Row(standbys.report, "", proposer=permits.its_node, level=PROTECT_LEVEL),
    LoseStandby: Row(standbys.lose, "", proposer=standbys.its_holder, level=PROTECT_LEVEL),
    ReportDiskDamage: Row(
        disk_damage.report, words.vm, disk_damage.details, permits.its_node, c.INTEGRITY_LEVEL
    ),
    recovery.RecoverVm: Row(
        failover.recover, words.vm, failover.details, level=recovery.RECOVERY_LEVEL
    ),
    recovery.FinishRecovery: Row(
        failover.finish,
        words.vm,
        failover.finished,
        proposer=permits.its_node,
        level=recovery.RECOVERY_LEVEL,
    ),
    recovery.ReportOldDisk: Row(
        old_disks.report, "", proposer=old_disks.its_node, level=recovery.RECOVERY_LEVEL
    ),
    recovery.ReportSplitBrain: Row(
        split_brains.report,
        split_brains.about,
        split_brains.details,
        proposer=old_disks.its_node,
        level=c.INTEGRITY_LEVEL,
    ),
    recovery.DeleteOldDisk: Row(
        old_disks.delete, old_disks.about, old_disks.details, level=recovery.RECOVERY_LEVEL
    ),
}
