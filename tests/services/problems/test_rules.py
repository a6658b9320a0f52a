"""Each kind of problem appears in its state, with a remedy whose commands and pages exist."""

from __future__ import annotations

import cProfile
import pstats
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.fake.domains import FACTS
from blixard.model import standby
from blixard.model.cluster import MemberClock, Role
from blixard.model.data_version import UNVERSIONED
from blixard.model.drill import DrillHistory, DrillResult, DrillSchedule
from blixard.model.governing import PolicyRecord
from blixard.model.ha import HaMode
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.network import NetworkSpec
from blixard.model.offsite import OffsiteCopyRecord, OffsiteCopySpec, OffsiteRun
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord, OperationState
from blixard.model.pending_change import ChangeState
from blixard.model.placement import CordonRecord, PlacementSpec, RoomRecord
from blixard.model.platform import Platform
from blixard.model.pool import DiskLocation
from blixard.model.problem import ProblemKind, Severity
from blixard.model.replicated.bmc import BmcRecord, BmcSettings
from blixard.model.replicated.commands import PutPlatform
from blixard.model.replicated.crashes import CrashRecord
from blixard.model.replicated.devices import PutDeviceClass, ReportDevices
from blixard.model.replicated.disk_damage import MISSING, DiskDamageRecord
from blixard.model.replicated.ha import HostFailure, LeaseRecord, SetHaArmed
from blixard.model.replicated.health import BridgeLink, LinkFault, LinkRole, NodeHealth
from blixard.model.replicated.live_changes import LiveChange
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.logins import Accounts, LoginRecord, Logins
from blixard.model.replicated.maintenance import AcquireMaintenanceLock
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.networks import PutNetwork
from blixard.model.replicated.notifications import ReportDelivery
from blixard.model.replicated.records import TokenRecord
from blixard.model.replicated.rollbacks import Rollback
from blixard.model.replicated.state_check import StateDigest
from blixard.model.requests import LoopStall
from blixard.model.requests.problem import FailedCheck, StoreCondition
from blixard.model.restore_pause import SetRestorePause
from blixard.model.schedule import BackupScheduleSpec, RunRecord, ScheduleRecord
from blixard.model.standby import StandbyRecord
from blixard.model.transport import PathKind, RelayConnection
from blixard.model.trash import TrashEntry, TrashState
from blixard.model.verification import VerificationRecord, VerificationState
from blixard.model.vm import DiskSpec, NicSpec, Power, VmState
from blixard.model.vm_recovery import OldDiskRecord, RecoveryRecord
from blixard.model.volume import VolumeMove, VolumeRecord, VolumeReport
from blixard.scheduler.backup.offsite import OVERDUE_MS
from blixard.scheduler.what_if import with_planned_migrations
from blixard.services.problems.certificates import DAY_MS
from blixard.services.problems.facts import PER_KIND_MAX
from blixard.services.problems.rules import RESTORE_QUORUM, truncate
from blixard.services.problems.service import LIST_METHODS
from blixard.state.nodes.force_new_cluster import with_single_member
from blixard.state.recovery.progress import begin_catch_up
from blixard.state.tables import vms as vm_table
from tests.cli.test_conventions import parse
from tests.scheduler.placement.test_platform import OLD
from tests.services.problems.world import RELAY, World
from tests.state.notification_history import put_target
from tests.support.devices import DONGLE, dongle
from tests.support.remedies import advised_commands, find, preset_confirmations
from tests.support.storage.pools import NFS3

ROOT = Path(__file__).parents[3]
Step = Callable[[World], object]


def without_ha(world: World) -> None:
    world.change_vm(spec=replace(world.vm().spec, ha=HaMode.NONE))


def on_pool(world: World) -> None:
    world.add_pool()
    world.move_to_pool()


def lose_bridge(world: World) -> None:
    world.commit(PutNetwork(spec=NetworkSpec(name="lan", bridge="br0")))
    world.report_health("n2", networks={"lan": "the host has no bridge br0: create the bridge"})


def lower_mtu(world: World) -> None:
    world.commit(PutNetwork(spec=NetworkSpec(name="lan", bridge="br0")))
    for node, mtu in {"n1": 1500, "n2": 1400, "n3": 0}.items():
        world.report_health(node, bridge_links={"lan": BridgeLink(mtu=mtu)})


def share_host_uuid(world: World) -> None:
    for name in ("n1", "n3"):
        offer = replace(FACTS.offer, host_uuid="03000200-0400-0500-0006-000700080009")
        world.put("nodes", name, replace(world.state.nodes[name], offer=offer))


def unplug_device(world: World) -> None:
    world.commit(PutDeviceClass(spec=DONGLE))
    world.commit(ReportDevices(devices=(dongle(1),)), "n1")
    world.add_vm("cad", devices=("dongle",))
    world.commit(ReportDevices(devices=()), "n1")


def outdate_qemu(world: World) -> None:
    world.report_health("n1", outdated_qemu=dict.fromkeys(world.state.vms, 7))


def fall_below_baseline(world: World) -> None:
    for name, node in world.state.nodes.items():
        world.put("nodes", name, replace(node, offer=OLD.offer))
    world.commit(PutPlatform(platform=Platform(number=1, machine="pc-q35-10.0")))


def fail_notifications(world: World) -> None:
    world.commit(put_target("ops"))
    for _ in range(3):
        world.commit(ReportDelivery("ops", "r", error="refused"))


def fail_drill(world: World) -> None:
    uuid = world.vm().uuid
    result = DrillResult(backup="20270131-020000-5f3a9c01", store="nas", message="no boot")
    world.put("drills", uuid, DrillHistory(vm=uuid, results=(result,)))


def lose_quorum(world: World) -> None:
    world.down, world.has_quorum = {"n1", "n2"}, False


def add_unreplicated_volume(world: World) -> None:
    world.put("volumes", "data", VolumeRecord(name="data", uuid="d", node="n1", size_mib=1))
    world.change_vm(spec=replace(world.vm().spec, disks=(DiskSpec(volume="data", size_mib=1),)))


def reserve_image_name(world: World) -> None:
    world.catalog = frozenset({"tiny:1", "unused:1"})


def damage_image(world: World) -> None:
    world.put("images", "tiny:1", replace(world.state.images["tiny:1"], damaged=("n2",)))


def lose_root_disk(world: World) -> None:
    world.change_vm(disk_damage=(DiskDamageRecord("", MISSING),))


def roll_back(backup_at_ms: int) -> Callable[[World], None]:
    return lambda world: world.change_vm(rollback=Rollback(("",), 1, 2, backup_at_ms))


def recreate_export(world: World) -> None:
    world.add_pool()
    pool = world.state.pools["nas"]
    reports = {n: replace(old, problem="gone", is_empty=True) for n, old in pool.reports.items()}
    world.put("pools", "nas", replace(pool, reports=reports))


def misplace_guest(world: World) -> None:
    uuids = (world.vm().uuid,)
    observe("n2", misplaced_domains=uuids, misplaced_guests=uuids)(world)


def on_user_network(world: World) -> None:
    world.change_vm(spec=replace(world.vm().spec, nics=(NicSpec("user"),)))


def duplicate_mac(world: World) -> None:
    world.change_vm(spec=replace(world.vm().spec, nics=(NicSpec(mac="52:54:00:00:00:01"),)))
    state = vm_table.put(world.state, replace(world.vm(), uuid="twin", name="twin"))
    world.state = begin_catch_up(state, UNVERSIONED)


def lose_image(world: World) -> None:
    world.put("images", "tiny:1", replace(world.state.images["tiny:1"], holders=("n3",)))
    world.lose("n3")


def lose(node: str) -> Step:
    return lambda world: world.lose(node)


def vm(**fields: Any) -> Step:
    return lambda world: world.change_vm(**fields)


def report(**fields: Any) -> Step:
    return lambda world: world.change_vm(report=replace(world.vm().report, **fields))


def put(table: str, key: str, record: object) -> Step:
    return lambda world: world.put(table, key, record)


def observe(node: str, **fields: Any) -> Step:
    return lambda world: world.observe(node, **fields)


def digest(node: str, vms: str) -> Step:
    return observe(node, state_digests=(StateDigest(7, {"vms": vms}),))


def relay(**fields: Any) -> Step:
    return observe("n2", relays=(RelayConnection(url=RELAY, configured=True, **fields),))


def clocks(**by_node: MemberClock) -> Step:
    return lambda world: world.clocks.update(by_node)


def token(age_days: int, days_left: int, key: str = "7c", **fields: Any) -> Step:
    def add(world: World) -> None:
        times = (world.now_ms - age_days * DAY_MS, world.now_ms + days_left * DAY_MS)
        world.put("tokens", key, TokenRecord(key, "ci", Role.VIEWER, "", *times, **fields))

    return add


def crashes(streak: int, ago_ms: int = 0) -> Step:
    return lambda world: world.change_vm(
        crash=CrashRecord(world.vm().power_generation, world.now_ms - ago_ms, streak)
    )


def require_label(world: World) -> None:
    placement = PlacementSpec(node_labels={"rack": "a"})
    world.change_vm(spec=replace(world.vm().spec, placement=placement))


def lose_probes(mtu: int, **spec: Any) -> Step:
    def lose_from_n1(world: World) -> None:
        world.commit(PutNetwork(spec=NetworkSpec(name="backend", mtu=1450, **spec)))
        world.observe("n1", vxlan_lost_mtus={"n2": 0})
        world.observe("n2", vxlan_lost_mtus={"n1": mtu})

    return lose_from_n1


def fail_link(lost_bytes: int, **loss: int) -> Step:
    fault = LinkFault("n2", "10.0.1.2:7002", LinkRole.STANDBY, lost_bytes, **loss)
    return put("health", "n1", NodeHealth(link_faults=(fault,)))


def store(**fields: Any) -> Step:
    return observe("n2", stores=(StoreCondition(name="nas", **fields),))


def cordon(node: str) -> Step:
    return put("cordons", node, CordonRecord(node=node))


def recover_on_n1(world: World) -> None:
    world.state, world.names = with_single_member(world.state, "n1", 1), world.names[:1]
    world.observations = {"n1": world.observations["n1"]}


def old_disk(**fields: Any) -> Step:
    record = OldDiskRecord(id="1a", vm="web", name="web", node="n3", at_ms=1, paths=("/a",))
    return put("old_disks", "1a", replace(record, **fields))


def migration(state: OperationState, key: str = "2b") -> Step:
    route = {"vm": "web", "name": "web", "source": "n1", "target": "n2"}
    kind, way = OperationKind.MIGRATE_VM, MigrationWay.LIVE
    return put("operations", key, OperationRecord(id=key, kind=kind, way=way, state=state, **route))


def verification(**fields: Any) -> Step:
    recovery = RecoveryRecord(source="n3", epoch=0, at_ms=1, copy_at_ms=1)
    return vm(recovery=replace(recovery, verification=VerificationRecord(**fields)))


DAMAGE = (DiskDamageRecord(volume="", problem="is corrupt"),)
CORRUPT = verification(state=VerificationState.DAMAGED, damage=DAMAGE)
DETACHED = VolumeRecord("data", "d", "n1", 1)
NOT_MOVED = replace(DETACHED, pool="nas", file_location=DiskLocation(error="no space"))
DISARMED = vm(armed_epoch=UNSET)
FAILED = report(state=VmState.FAILED)
DAMAGED = vm(disk_damage=DAMAGE)
NO_REPLICA = vm(standbys=())
DISK_ERROR = put("health", "n1", NodeHealth(disk_errors=("web",)))
LONG_AGO = OffsiteRun(succeeded_ms=-2 * OVERDUE_MS)
FAR = OffsiteCopySpec(name="far", store="nas", every_seconds=60)
SCHEDULE = ScheduleRecord(
    spec=BackupScheduleSpec(name="often", vms=("web",), every_seconds=60),
    tenant="default",
    since_ms=1,
)
BY_LABEL = replace(SCHEDULE.spec, vms=(), labels={"tier": "db"})
SOON = {"certificate_expires_at_ms": 9 * DAY_MS}


def miss_drill(**checks: Any) -> Step:
    def step(world: World) -> None:
        spec = replace(SCHEDULE.spec, store="nas", drill=DrillSchedule(3600, **checks))
        world.put("schedules", "often", replace(SCHEDULE, spec=spec))
        uuid = world.vm().uuid
        world.put("runs", uuid, (RunRecord("often", uuid, 1, "n1", 1, 1, 1, backup="b"),))
        world.now_ms += 2 * DAY_MS

    return step


CASES: list[tuple[str, str, str, list[Step]]] = [
    # kind, subject, a part of the remedy, the steps that cause the problem
    ("no_quorum", "cluster", "start the unreachable voters", [lose_quorum]),
    ("node_unreachable", "node/n2", "blixard doctor", [lose_quorum]),
    ("node_unreachable", "node/n2", "blixard doctor", [lose("n2")]),
    ("node_unreachable", "node/n2", "join the host again", [recover_on_n1]),
    ("node_unhealthy", "node/n2", "libvirtd", [put("health", "n2", NodeHealth(hypervisor="hung"))]),
    ("node_unstable", "node/n2", "node uncordon n2",
     [put("leases", "n1", LeaseRecord("n1")),
      put("leases", "n2", LeaseRecord("n2", failures=(HostFailure(0, 0, 0),) * 2))]),
    ("link_down", "node/n1", "between n1 and n2", [fail_link(0)]),
    ("link_loses_packets", "node/n1", "error counters", [fail_link(0, loss_percent=30)]),
    ("link_drops_large_packets", "node/n1", "on that link to 9000", [fail_link(9000)]),
    ("node_not_ready", "node/n2", "journalctl", [observe("n2", not_ready_reason="starting")]),
    ("node_disk_low", "node/n2", "unused list --node n2",
     [put("rooms", "n2", RoomRecord(node="n2", disk_mib=100, free_mib=9))]),
    ("node_memory_low", "node/n2", "top",
     [observe("n2", memory_used_bytes=96, memory_total_bytes=100)]),
    ("log_disk_slow", "node/n2", "a disk of its own", [observe("n2", slow_flush_ms=1200)]),
    ("daemon_stalled", "node/n2", "support", [observe("n2", stalls=(LoopStall(cpu_ms=1500),))]),
    ("internal_error", "node/n2", "support", [observe("n2", internal_errors=("drills",))]),
    ("host_check_failed", "node/n2", "on n2: install",
     [observe("n2", failed_checks=(FailedCheck("hook", "no hook", "install the hook"),))]),
    ("bond_degraded", "node/n2", "add bond to the setting",
     [observe("n2", failed_checks=(FailedCheck("bond", "no link", "check the cable"),))]),
    ("raid_degraded", "node/n2", "on n2: replace",
     [observe("n2", failed_checks=(FailedCheck("raid", "lacks a disk", "replace the disk"),))]),
    ("duplicate_host_uuid", "node/n3", "on n3, set host_uuid", [share_host_uuid]),
    ("network_mtu_mismatch", "network/lan", "ignored_checks on n2", [lower_mtu]),
    ("bmc_unverified", "node/n2", "bmc check n2",
     [put("bmcs", "n2", BmcRecord("n2", BmcSettings(), None, "1"))]),
    ("policy_unusable", "policy/night", "policy delete night",
     [put("policies", "night", PolicyRecord("night", "forbid (principal"))]),
    ("token_expiring", "token/7c", "revoke 7c", [token(400, 1)]),
    ("token_expiring", "token/7c", "revoke 7c", [token(400, -1)]),
    ("browser_certificate_at_risk", "node/n2", "tls.certificate_file",
     [observe("n2", browser_certificate_expires_at_ms=DAY_MS)]),
    ("network_path_down", "network/backend", "port 4789 on n2", [lose_probes(68)]),
    ("network_path_down", "network/backend", "hosts to 1500", [lose_probes(1450)]),
    ("vm_nic_disconnected", "vm/web", "bring the bridge up",
     [observe("n1", disconnected_guests={"web": "the bridge br0 is down"})]),
    ("vm_crash_loop", "vm/web", "console web", [crashes(3)]),
    ("placement_violated", "vm/web", "change the rules", [require_label]),
    ("backup_store_unavailable", "store/nas", "mount", [store(error="gone")]),
    ("backup_store_space_low", "store/nas", "enlarge",
     [store(free_bytes=9 << 30, size_bytes=100 << 30)]),
    ("backup_dated_in_future", "store/nas", "clock", [store(future_backups=1)]),
    ("backup_store_taken_over", "store/nas", "--take-over", [store(newer_incarnation=2)]),
    ("backup_store_damaged", "store/nas", "prune", [observe("n2", damaged_stores=("nas",))]),
    ("node_cordoned", "node/n3", "uncordon n3", [cordon("n3")]),
    ("quorum_at_risk", "cluster", "bring back n2", [lose("n2")]),
    ("quorum_at_risk", "cluster", "transport status n2",
     [lambda world: world.behind_nat("n2", "n3", path=PathKind.NONE)]),
    ("quorum_depends_on_relay", f"relay/{RELAY}", "second relay",
     [lambda world: world.behind_nat(*world.names)]),
    ("relay_unreachable", f"relay/{RELAY}", "blixard-relay", [relay(error="refused")]),
    ("certificate_expiring", f"relay/{RELAY}", "relay's host", [relay(**SOON)]),
    ("certificate_expiring", "cluster", "replace the CA", [observe("n3", ca_expires_at_ms=DAY_MS)]),
    ("certificate_expiring", "node/n2", "cert renew n2",
     [observe("n2", ca_expires_at_ms=999 * DAY_MS, **SOON)]),
    ("state_diverged", "node/n1", "resync n1 --from n2",
     [digest("n1", "a"), digest("n2", "b"), digest("n3", "b")]),
    ("state_diverged", "cluster", "choose the node", [digest("n1", "a"), digest("n2", "b")]),
    ("clock_skew", "node/n2", "on n2", [clocks(n2=MemberClock(ahead_ms=-DAY_MS, wrong=True))]),
    ("clock_skew", "cluster", "compare both",
     [clocks(n1=MemberClock(), n2=MemberClock(ahead_ms=DAY_MS))]),
    ("node_below_baseline", "node/n2", "platform --raise", [fall_below_baseline]),
    ("qemu_outdated", "node/n1", "vm migrate web", [outdate_qemu]),
    ("vm_device_unavailable", "vm/cad", "vm update cad --device=", [unplug_device]),
    ("network_unavailable", "network/lan", "update lan --node n1 --node n3", [lose_bridge]),
    ("pool_unavailable", "pool/nas", "mount", [lambda world: world.add_pool(problem="gone")]),
    ("pool_empty", "pool/nas", "'blixard pool accept-empty nas'", [recreate_export]),
    ("pool_unsafe_for_ha", "pool/nas", "vers=4.2", [lambda world: world.add_pool(NFS3)]),
    ("pool_degraded", "pool/nas", "ceph health", [lambda world: world.add_pool(warning="full")]),
    ("pool_space_low", "pool/nas", "enlarge", [lambda world: world.add_pool(size_mib=100)]),
    ("image_damaged", "image/tiny:1", "repaired from another node", [damage_image]),
    ("catalog_name_taken", "image/tiny:1", "for the tenant shared", [reserve_image_name]),
    ("maintenance_lock", "cluster", "lock release alice",
     [lambda world: world.commit(AcquireMaintenanceLock(owner="alice"))]),
    ("restore_pause", "cluster", "recovery resume",
     [lambda world: world.commit(SetRestorePause(paused=True))]),
    ("ha_disarmed", "cluster", "ha arm", [lambda world: world.commit(SetHaArmed(armed=False))]),
    ("ha_vm_down", "vm/web", "wait for the failover", [lose("n1")]),
    ("ha_vm_down", "vm/web", "off, and --force to accept", [lose("n1"), cordon("n2")]),
    ("ha_vm_down", "vm/web", "vm start web", [FAILED]),
    ("ha_vm_unprotected", "vm/web", "bring back n3", [lose("n3"), DISARMED]),
    ("ha_vm_unprotected", "vm/web", "resumes automatically", [NO_REPLICA, DISARMED]),
    ("ha_vm_unprotected", "vm/web", "wait for the verification", [verification(), DISARMED]),
    ("vm_disk_damaged", "vm/web", "accept the damage", [CORRUPT]),
    ("old_disk", "old-disk/1a", "keep the old disk", [old_disk(), CORRUPT]),
    ("old_disk", "old-disk/1a", "keep the old disk", [old_disk(), lose_root_disk]),
    ("old_disk", "old-disk/1a", "keep the old disk", [old_disk(), lose("n1")]),
    ("vm_down", "vm/web", "make the pool available",
     [without_ha, on_pool, lambda world: world.add_pool(problem="gone")]),
    ("vm_unreachable", "vm/web", "powered off), which loses", [without_ha, lose("n1")]),
    ("vm_unreachable", "vm/web", "recover web' (add --host", [without_ha, on_pool, lose("n1")]),
    ("vm_unreachable", "vm/web", "backup restore", [without_ha, NO_REPLICA, lose("n1")]),
    ("vm_unreachable", "vm/web", "not possible now", [without_ha, lose("n1"), lose("n2")]),
    ("vm_down", "vm/web", "vm start web", [without_ha, FAILED]),
    ("vm_down", "vm/web", "uncordon n1", [without_ha, FAILED, cordon("n1")]),
    ("vm_down", "vm/web", "vm resume web", [without_ha, report(state=VmState.PAUSED), DISK_ERROR]),
    ("vm_down", "vm/web", "vm stop web' (add --force",
     [without_ha, report(state=VmState.PAUSED), DISK_ERROR,
      vm(power=Power.STOPPED, power_generation=9)]),
    ("vm_disk_damaged", "vm/web", "'blixard vm recover web'", [DAMAGED]),
    ("vm_disk_damaged", "vm/web", "backup restore", [DAMAGED, NO_REPLICA]),
    ("vm_disk_lost", "vm/web", "'blixard vm recover web'", [lose_root_disk]),
    ("vm_disk_lost", "vm/web", "bring back n2", [lose_root_disk, lose("n2")]),
    ("vm_disk_lost", "vm/web", "restore web --replace'", [lose_root_disk, NO_REPLICA]),
    ("vm_disk_lost", "vm/web", "n1 is uncordoned", [lose_root_disk, NO_REPLICA, cordon("n1")]),
    ("vm_disk_lost", "vm/web", "--keep-volumes",
     [lose_root_disk, NO_REPLICA, add_unreplicated_volume]),
    ("vm_disk_lost", "vm/web", "n2 has a domain", [lose_root_disk, misplace_guest]),
    ("vm_rolled_back", "vm/web", "'blixard vm recover web'", [roll_back(0)]),
    ("vm_rolled_back", "vm/web", "restore web --replace'", [roll_back(1 << 60)]),
    ("vm_rolled_back", "vm/web", "bring back n2", [roll_back(0), lose("n2")]),
    ("live_copy_stalled", "vm/web", "cancel-copy web --dry-run",
     [vm(live_copy=LiveCopy("c", LiveCopyStatus(error="the store is away")))]),
    ("guest_on_wrong_node", "vm/web", "vm start web", [on_pool, misplace_guest]),
    ("guest_on_wrong_node", "vm/web", "may be the newest", [misplace_guest]),
    ("duplicate_address", "vm/web", "either VM", [duplicate_mac]),
    ("vms_not_isolated", "tenant/default", "vm update web --isolation standard", [on_user_network]),
    ("orphaned_disks", "pool/nas", "unused list --pool nas",
     [on_pool, observe("n2", orphaned_disks=("nas/1a",))]),
    ("deletion_refused", "trash/1a", "unused delete 1a --node n2 --to-trash",
     [observe("n2", trash=(TrashEntry("1a", "n2", state=TrashState.REFUSED),))]),
    ("volume_lost", "volume/data", "volume delete data",
     [put("volumes", "data", VolumeRecord("data", "d", "n1", 1, report=VolumeReport(lost=True)))]),
    ("vm_image_unavailable", "vm/web", "bring back n3",
     [lose_image, report(state=VmState.CREATING)]),
    ("replica_damaged", "vm/web", "storage of n2",
     [vm(standbys=(StandbyRecord(node="n2", error=standby.DAMAGED),))]),
    ("replication_lagging", "vm/web", "bring back n2", [lose("n2")]),
    ("volume_detached", "volume/data", "when node n1 is back",
     [add_unreplicated_volume, lose("n1"), World.seconds_until_failover]),
    ("vm_deletion_waiting", "vm/web", "recover web", [on_pool, lose("n1"), vm(deleting=True)]),
    ("vm_change_failed", "vm/web", "repeat the change",
     [vm(live_change=LiveChange(1, ("nics",), ChangeState.FAILED, "no bridge"))]),
    ("volume_move_failed", "volume/data", "moving the volume to n1",
     [put("volumes", "data", replace(DETACHED, move=VolumeMove("n1", "n2", "no space")))]),
    ("volume_move_failed", "volume/data", "previous pool",
     [World.add_pool, put("volumes", "data", NOT_MOVED)]),
    ("vm_logins_pending", "vm/web", "qemu-guest-agent",
     [vm(revision=3, logins=LoginRecord(Accounts(), Logins(password="b"), Logins(password="a"),
                                        obstacle="no agent", obstacle_revision=3))]),
    ("vm_restart_required", "vm/web", "restart web",
     [report(boot_revision=1), vm(config_revision=2)]),
    ("old_disk", "old-disk/1a", "delete 1a", [old_disk()]),
    ("old_disk", "old-disk/1a", "failover of 1970-01-01 00:01:00 UTC",
     [old_disk(at_ms=60_000, paths=("/a/root.qcow2",))]),
    ("split_brain", "old-disk/1a", "save the data", [old_disk(split_brain_at_ms=2)]),
    ("split_brain", "old-disk/1a", "wait until", [old_disk(split_brain_at_ms=2, paths=())]),
    ("migration_waiting", "operation/2b", "bring back n2",
     [migration(OperationState.COMPLETING), lose("n2")]),
    ("operation_failed", "operation/2b", "show 2b", [migration(OperationState.FAILED)]),
    ("backup_key_unusable", "store/nas", "--node n2",
     [observe("n2", backup_key_errors={"nas": "no key"})]),
    ("notification_failing", "notification-target/ops", "test ops", [fail_notifications]),
    ("backup_damaged", "store/nas", "--node n2", [observe("n2", damaged_backups={"nas": 1})]),
    ("backup_failing", "schedule/often", "show often",
     [put("schedules", "often", SCHEDULE), lambda world: world.run(130)]),
    ("schedule_empty", "schedule/often", "correct the labels",
     [put("schedules", "often", replace(SCHEDULE, spec=BY_LABEL))]),
    ("drill_overdue", "vm/web", "drill web --store nas", [miss_drill()]),
    ("drill_overdue", "vm/web", "with the checks", [miss_drill(console_text="login:")]),
    ("drill_failed", "vm/web", "backup restore web", [fail_drill]),
    ("offsite_copy_failing", "offsite-copy/far", "offsite run far",
     [put("offsite_copies", "far", OffsiteCopyRecord(FAR, run=OffsiteRun(failures=1)))]),
    ("offsite_copy_failing", "offsite-copy/far", "offsite run far",
     [put("offsite_copies", "far", OffsiteCopyRecord(FAR, since_ms=-OVERDUE_MS, run=LONG_AGO))]),
]  # fmt: skip


def after(*steps: Step) -> World:
    world = World()
    for step in steps:
        step(world)
    return world


def test_return_to_an_old_disk_of_a_former_tenant_is_not_advised() -> None:
    disk = old_disk(split_brain_at_ms=2, paths=("/data/vms/old-1a/root.qcow2",))
    for tenant, is_advised in ((UNSET, True), ("blue", False)):
        problem = find(after(disk, vm(tenant=tenant)).problems(), "split_brain", "old-disk/1a")
        assert problem and ("--old-disk 1a" in problem.remedy) == is_advised


def test_a_full_disk_names_its_images_and_old_disks() -> None:
    def detail(**room: Any) -> str:
        world.put("rooms", "n3", RoomRecord(node="n3", disk_mib=100, **room))
        problem = find(world.problems(), "node_disk_low", "node/n3")
        assert problem
        return problem.detail.partition("; largest: ")[2]

    world = after(old_disk(paths=("/data/vms/old-1a/root.qcow2",), size_bytes=2 << 20))
    image = replace(world.state.images["tiny:1"], holders=("n3",), size_bytes=3 << 20)
    world.put("images", "tiny:1", image)
    world.put("images", "tiny:2", replace(image, version="2"))
    world.put("images", "far:1", replace(image, name="far", sha256="f", holders=("n1",)))
    assert detail(free_mib=9) == "image tiny:2 (3.0 MiB), old disk 1a of VM web (2.0 MiB)"
    assert not detail(free_mib=50, replica_disk=(100, 9))


def test_a_full_pool_names_an_old_disk_only_to_its_tenant() -> None:
    path = "/mnt/nas/blixard-shared-1/vms/old-1a/root.qcow2"
    world = after(old_disk(node="n1", paths=(path,), size_bytes=1))
    world.add_pool(size_mib=100)
    for tenant, is_named in (("default", True), ("stranger", False)):
        problem = find(world.problems(tenant), "pool_space_low", "pool/nas")
        assert problem and ("old disk 1a" in problem.detail) == is_named


def test_a_full_disk_is_first_freed_without_a_loss_of_data() -> None:
    world = after(put("rooms", "n2", RoomRecord(node="n2", disk_mib=100, free_mib=9)))
    problem = find(world.problems(), "node_disk_low", "node/n2")
    assert problem
    assert [words[0] for words in advised_commands(problem.remedy)] == ["image", "vm", "unused"]


def test_failed_migration_is_no_problem_once_its_vm_is_on_the_target() -> None:
    world = after(migration(OperationState.FAILED), vm(node="n2"))
    assert not find(world.problems(), "operation_failed", "operation/2b")


@pytest.mark.parametrize(("kind", "subject", "advice", "steps"), CASES)
def test_problem_and_remedy(kind: str, subject: str, advice: str, steps: list[Step]) -> None:
    world = after(*steps)
    problems = world.problems()
    found = find(problems, kind, subject)
    assert found, problems
    assert advice in found.remedy
    assert len({(problem.kind, problem.subject) for problem in problems}) == len(problems)
    for problem in problems:
        assert problem.subject.partition("/")[0] in LIST_METHODS
        commands = advised_commands(problem.remedy)
        assert len(commands) == problem.remedy.count("blixard "), "a command is not quoted"
        assert not preset_confirmations(f"{problem.detail}. {problem.remedy}")
        for arguments in commands:
            parse(arguments)
        for page in re.findall(r"docs/\S+\.md", problem.remedy):
            assert (ROOT / page).is_file()

    for problem in world.problems("default"):
        assert find(problems, problem.kind, problem.subject)
        assert not re.search("blixard (node|cert|vm recover|cluster ha arm)", problem.remedy)
    for problem in world.problems("stranger"):
        assert problem.kind.startswith(
            ("no_quorum", "node_unreachable", "restore_pause", "network_", "pool_")
        )
        assert "web" not in repr(problem)


def test_each_kind_has_a_case_and_is_in_the_manual() -> None:
    assert {kind for kind, *_ in CASES} == set(ProblemKind)
    page = (ROOT / "docs/operations/problems.md").read_text().partition("## Kinds")[2]
    assert set(re.findall(r"(?m)^\| `(\w+)`", page)) == set(ProblemKind)


@pytest.mark.parametrize(
    "steps",
    [
        [],
        [on_pool],
        [token(400, 31)],
        [token(20, 10)],
        [token(6, 1)],
        [token(400, -8)],
        [token(400, 1, revoked=True)],
        [token(400, -1), token(0, 400, "8d")],
        [crashes(2)],
        [crashes(3, ago_ms=DAY_MS)],
        [store()],
        [lose_probes(8950)],
        [lose_probes(68, nodes=("n1", "n3"))],
        [lose_probes(68), observe("n1", vxlan_lost_mtus={})],
        [report(state=VmState.PAUSED, message="being snapshotted")],
        [report(state=VmState.STOPPED), vm(power=Power.STOPPED)],
        [relay(certificate_expires_at_ms=15 * DAY_MS)],
        [migration(OperationState.FAILED), migration(OperationState.COMPLETED, "3c")],
    ],
)
def test_a_healthy_cluster_has_no_problems(steps: list[Step]) -> None:
    assert after(*steps).problems() == []


def test_a_stuck_migration_on_a_shared_pool_is_ended_without_data_loss() -> None:
    world = after(on_pool, migration(OperationState.COMPLETING), vm(node="n2"), lose("n2"))
    problem = find(world.problems(), "migration_waiting", "operation/2b")
    assert advised_commands(problem.detail) == [["vm", "recover", "web", "--host-is-off"]]


def test_a_tenant_learns_that_a_hidden_schedule_fails_for_its_vm() -> None:
    world = after(put("schedules", "often", replace(SCHEDULE, tenant="")))
    world.run(130)
    (problem,) = world.problems("default")
    assert (problem.kind, problem.subject) == ("backup_failing", "vm/web")
    assert "often" not in str(problem)
    assert world.problems("acme") == []


def test_the_certificate_of_a_replaced_ca_is_listed_until_it_is_revoked() -> None:
    (problem,) = after(token(1, 400, ca_sha256="old")).problems()
    assert "token revoke 7c" in problem.remedy
    assert after(token(1, 400, ca_sha256="old", revoked=True)).problems() == []


def test_a_former_tenant_sees_its_old_disk_of_a_vm_with_a_volume() -> None:
    volume = VolumeRecord(name="data", uuid="v", node="n1", size_mib=1)
    world = after(old_disk(tenant="acme"), put("volumes", "data", volume))
    world.change_vm(spec=replace(world.vm().spec, disks=(DiskSpec(volume="data"),)))
    assert [problem.subject for problem in world.problems("acme")] == ["old-disk/1a"]


def test_vms_return_to_a_drained_node_only_after_another_drain() -> None:
    world = after(put("cordons", "n3", CordonRecord(node="n3", operation="1a")))
    world.state = with_planned_migrations(world.state, [], drained_node="n2")
    remedy = find(world.problems(), "node_cordoned", "node/n3").remedy
    assert remedy.endswith("--uncordon', once operation planned has ended")


def test_the_pool_of_another_tenant_is_hidden() -> None:
    world = after(lambda world: world.add_pool(tenant="acme", problem="gone"))
    assert [problem.subject for problem in world.problems("acme")] == ["pool/nas"]
    assert world.problems("default") == []


def test_the_dead_network_of_another_tenant_is_hidden() -> None:
    world = after(lose_probes(68, tenant="acme"))
    assert [problem.subject for problem in world.problems("acme")] == ["network/backend"]
    assert world.problems("default") == []


def test_an_unavailable_pool_is_critical_where_it_has_disks() -> None:
    world = after(lambda world: world.add_pool(problem="gone"))
    assert find(world.problems(), "pool_unavailable", "pool/nas").severity is Severity.WARNING
    world.move_to_pool()
    assert find(world.problems(), "pool_unavailable", "pool/nas").severity is Severity.CRITICAL


def test_without_quorum_entries_neither_clear_nor_appear_with_time() -> None:
    world = after(cordon("n3"), lose_quorum)
    world.now_ms += DAY_MS
    problems = world.problems()
    assert {p.kind for p in problems} == {"no_quorum", "node_unreachable", "node_cordoned"}
    assert problems[-1].remedy == RESTORE_QUORUM


def test_a_frequent_kind_does_not_displace_other_kinds() -> None:
    frequent, rare = after(without_ha, FAILED, cordon("n3")).problems()
    kept, omitted = truncate([*[frequent] * (PER_KIND_MAX + 7), rare])
    assert (len(kept), kept[-1], omitted) == (PER_KIND_MAX + 1, rare, {"vm_down": 7})


def large_cluster(size: int, vms_per_node: int, *, shared: bool) -> World:
    """Return a cluster of highly available VMs, in which one node has failed."""
    world = World(size)
    for name in world.names[5:]:
        world.put("members", name, replace(world.state.members[name], role=MemberRole.AGENT))
    for number in range(size * vms_per_node):
        node, replica = world.names[number % size], world.names[(number + 1) % size]
        world.add_vm(f"vm{number}", node, replica, memory_mib=16)
    if shared:
        world.add_pool()
        for name in list(world.state.vms):
            world.move_to_pool(name)
    world.lose("n1")
    return world


@pytest.mark.parametrize("shared", [False, True])
def test_the_work_grows_linearly_with_the_cluster(shared: bool) -> None:
    def function_calls(size: int) -> int:
        world = large_cluster(size, 4, shared=shared)
        with cProfile.Profile() as profile:
            world.problems()
        return pstats.Stats(profile).total_calls

    assert function_calls(64) < 9 * function_calls(8)


def test_pause_of_a_host_is_a_problem_only_if_it_recurs() -> None:
    pause = LoopStall(duration_ms=9000, is_caused_by_host=True)
    assert not after(observe("n2", stalls=(pause,) * 2)).problems()
    (problem,) = after(observe("n2", stalls=(pause,) * 3)).problems()
    assert "reduce the load" in problem.remedy


@pytest.mark.parametrize("steps", [[], [without_ha]], ids=["ha", "plain"])
def test_a_vm_that_failed_for_a_lost_disk_has_one_problem(steps: list[Step]) -> None:
    problems = after(*steps, FAILED, lose_root_disk).problems()
    assert [problem.kind for problem in problems] == ["vm_disk_lost"]
