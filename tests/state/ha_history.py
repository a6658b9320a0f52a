"""The part of a recorded history that needs several voters: high availability and the witness.

The commands are applied to a state machine directly, because a real node would lose its quorum.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.ha import FencedBy, HaMode, OnCrash
from blixard.model.machine_layout import MachineLayout, root_ports
from blixard.model.operation import OperationState
from blixard.model.pending_change import ChangeState
from blixard.model.placement import PlacementRules
from blixard.model.replicated import bmc, ha
from blixard.model.replicated import commands as c
from blixard.model.replicated.crashes import RestartCrashedVm
from blixard.model.replicated.handover import BeginHandover, CancelHandover, ConfirmHandover
from blixard.model.replicated.health import NodeHealth, ReportHealth
from blixard.model.replicated.host_shutdown import ReportHostShutdown
from blixard.model.replicated.live_changes import ReportLiveChange
from blixard.model.replicated.log_disk import ReportFlushTime
from blixard.model.replicated.logins import (
    Accounts,
    LoginChange,
    LoginProgress,
    Logins,
    ReportLogins,
)
from blixard.model.replicated.machine_layout import ReportLayout
from blixard.model.replicated.members import (
    EnrolmentRecord,
    MemberPaths,
    MemberRecord,
    MemberRole,
    WitnessRecord,
)
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.replicated.secret import Sealed
from blixard.model.standby import Protect, ReportStandbys, StandbyRecord
from blixard.model.vm import Power, VmSpec, VmState
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from tests.support.migration.operations import migration_record


class Log:
    """Appends commands to the entries of a history, and checks each outcome."""

    def __init__(self, entries: list[bytes]) -> None:
        self._entries, self._machine = entries, StateMachine()
        for index, entry in enumerate(entries, 1):
            self._machine.apply(index, entry)

    @property
    def state(self) -> ClusterState:
        return self._machine.state

    def accept(self, body: c.Body, proposer: str = "n1") -> None:
        assert not (message := self._append(body, proposer)), message

    def refuse(self, body: c.Body, proposer: str = "n1") -> None:
        assert self._append(body, proposer), body

    def _append(self, body: c.Body, proposer: str) -> str:
        state = self.state
        command = c.Command(
            level=state.level,
            at_ms=state.clock_ms + 10,
            age_ms=state.age_ms + 10,
            proposer=proposer,
            body=body,
        )
        self._entries.append(c.encode(command))
        return self._machine.apply(len(self._entries), self._entries[-1]).message


def append_ha_commands(entries: list[bytes]) -> None:
    """Extend a history whose only voter is n1. The VMs run on h1, and have replicas on h2."""
    log = Log(entries)
    _members(log)
    _bmcs(log)
    _arming(log)
    _reservation_and_crash(log)
    _failovers(log)
    _handovers(log)
    _live_changes(log)
    _machine_layouts(log)
    _host_failures(log)


def _admission(log: Log, member: MemberRecord) -> c.AdmitMember:
    now_ms, token = log.state.clock_ms, f"token-{len(log.state.enrolments)}"
    enrolment = EnrolmentRecord(
        id=token,
        secret_sha256="ab" * 32,
        role=member.role,
        uses_left=1,
        created_at_ms=now_ms,
        expires_at_ms=now_ms + 3_600_000,
    )
    log.accept(c.CreateEnrolment(enrolment=enrolment))
    return c.AdmitMember(member=member, enrolment=token, level=c.FEATURE_LEVEL)


def _members(log: Log) -> None:
    version = WitnessRecord(version="1", level=c.FEATURE_LEVEL)
    witness = MemberRecord(name="w", id=100, role=MemberRole.VOTER, witness=version)
    log.refuse(_admission(log, witness))
    for name, number, role in (("h1", 101, MemberRole.VOTER), ("h2", 102, MemberRole.AGENT)):
        log.accept(_admission(log, MemberRecord(name=name, id=number, role=role)))
        log.accept(c.PutNode(node=replace(log.state.nodes["n1"], name=name, memory_mib=4096)), name)
    log.accept(_admission(log, witness))
    log.accept(c.PutNode(node=replace(log.state.nodes["n1"], name="w")), "w")
    log.refuse(c.ChangeMember(name="w", role=MemberRole.AGENT))
    paths = MemberPaths(peer_id="cd" * 32, relays=("https://relay",), tcp_unreachable=(100,))
    log.accept(c.ChangeMember(name="h1", paths=paths), "h1")
    for standby_addresses in (("h1.second:7002", "h1.third:7002"), (), ("h1.second:7002",)):
        log.accept(c.ChangeMember(name="h1", standby_addresses=standby_addresses), "h1")


def _bmcs(log: Log) -> None:
    put = bmc.PutBmc(
        node="never",
        settings=bmc.BmcSettings(address="bmc", power_off=True),
        password=Sealed(key_id="k", wrapped_key=b"w", box=b"b", fingerprint="f"),
        revision="r",
    )
    check = bmc.ReportBmcCheck(
        node="h1", revision="r", state=bmc.BmcState.VERIFIED, hardware_id="s"
    )
    log.refuse(put)
    log.refuse(bmc.RequestBmcCheck(node="h1"))
    for node in ("h1", "h2"):  # The same hardware ID twice makes both BMCs untrusted.
        log.accept(replace(put, node=node))
        log.accept(replace(check, node=node))
    log.refuse(replace(check, revision="older"))
    log.accept(bmc.DropBmc(node="h2"))
    log.accept(bmc.RequestBmcCheck(node="h1"))
    log.accept(check)


def _vm(log: Log, name: str, node: str, memory_mib: int) -> VmRecord:
    image = log.state.images_sorted()[0]
    spec = VmSpec(
        name=name,
        image=image.key,
        vcpus=1,
        memory_mib=memory_mib,
        protect=Protect(copies=1, every_seconds=60),
        ha=HaMode.RESTART,
        max_loss_seconds=100,
        on_crash=OnCrash.RESTART,
    )
    return VmRecord(
        name=name,
        uuid=name,
        spec=spec,
        node=node,
        image=image.key,
        image_sha256=image.sha256,
        image_format=image.format,
        disk_bytes=image.virtual_size_bytes,
        power=Power.RUNNING,
        power_generation=1,
    )


def _renewal(log: Log, watchdog_ms: int = 15_000) -> ha.RenewLease:
    return ha.RenewLease(
        node="h1",
        sent_at_ms=log.state.clock_ms,
        lease_ms=30_000,
        guard=True,
        watchdog_ms=watchdog_ms,
    )


def _arming(log: Log) -> None:
    lags_ms = {"fresh": 0, "stale": 200_000, "leaving-h1": 0, "unarmed": 0}
    for name, lag_ms in lags_ms.items():
        replica = StandbyRecord(node="h2", checkpoint="c", taken_at_ms=log.state.clock_ms - lag_ms)
        running = VmReport(state=VmState.RUNNING, power_generation=1)
        log.accept(c.CreateVm(vm=_vm(log, name, "h1", 512)))
        log.accept(c.ReportVm(uuid=name, report=running), "h1")
        log.accept(ReportStandbys(uuid=name, epoch=0, standbys=(replica,)), "h1")
    arm = ha.ArmVms(epochs=dict.fromkeys(lags_ms, 0) | {"gone": 0}, turn=0)
    log.refuse(arm, "h1")
    log.refuse(replace(_renewal(log), node="never"))
    log.accept(_renewal(log), "w")
    log.accept(arm, "h1")
    log.accept(ha.ReleaseLease(), "h1")
    log.refuse(replace(arm, turn=1), "h1")
    log.accept(_renewal(log), "h1")
    log.refuse(arm, "h1")
    log.accept(ha.SetHaArmed(armed=False))
    log.refuse(replace(arm, turn=1), "h1")
    log.accept(ha.SetHaArmed(armed=True))
    log.accept(replace(arm, turn=1), "h1")
    log.accept(ha.DisarmVms(uuids=("unarmed",)), "h1")
    log.accept(ha.ReleaseLease(host_shuts_down=True), "h1")
    _waits(log)
    log.refuse(ReportHostShutdown(is_shutting_down=True), "stranger")
    for is_shutting_down in (True, False):
        log.accept(ReportHostShutdown(is_shutting_down=is_shutting_down), "h1")
    log.refuse(replace(_renewal(log), turn=2), "h1")
    log.accept(replace(_renewal(log, watchdog_ms=1000), lease_ms=1000), "h1")


def _waits(log: Log) -> None:
    renewal = log.state.leases["h1"].renewal
    note = ha.NoteOutageWait("h1", renewal, waited_ms=10_000, wait_ms=600_000, measurement=7)
    log.refuse(replace(note, renewal=renewal - 1))
    log.accept(note)
    log.refuse(ha.EndFailoverWait(renewals={"h1": renewal - 1}))
    log.accept(ha.EndFailoverWait(renewals={"h1": renewal}))


def _reservation_and_crash(log: Log) -> None:
    log.accept(c.SetPlacementRules(rules=PlacementRules()))
    log.refuse(c.SetPlacementRules(rules=PlacementRules(), before=PlacementRules(cpus_per_mille=1)))
    log.refuse(c.CreateVm(vm=_vm(log, "crasher", "h2", 2048)))
    log.accept(c.CreateVm(vm=_vm(log, "crasher", "h2", 64)))
    for vm_state in (VmState.RUNNING, VmState.FAILED):
        report = VmReport(state=vm_state, power_generation=1)
        log.accept(c.ReportVm(uuid="crasher", report=report), "h2")
    log.accept(RestartCrashedVm(uuid="crasher", power_generation=1), "h2")
    log.refuse(RestartCrashedVm(uuid="crasher", power_generation=1), "h2")


def _failovers(log: Log) -> None:
    migration = migration_record("000000ha", "leaving-h1", source="h1", target="h2")
    log.accept(c.BeginMigration(operation=migration, expect_revision=1))
    seen, state = OperationState.PREPARING, OperationState.TRANSFERRING
    log.accept(c.AdvanceOperation(id=migration.id, seen=seen, state=state, arrived=True), "h2")
    log.accept(_renewal(log, watchdog_ms=0), "h1")
    renewal = log.state.leases["h1"].renewal
    fail_over = c.RecoverVm(uuid="fresh", expect_revision=1, node="h2", expired_renewal=renewal)
    resolve = c.ResolveOperation(id=migration.id, expired_renewal=renewal)
    expire = ha.ExpireLease(node="h1", renewal=renewal)
    ban, lift = ha.BanRenewals(node="h1", renewal=renewal), ha.LiftBan(node="h1", renewal=renewal)
    for body in (fail_over, resolve, expire, lift, replace(ban, renewal=1)):
        log.refuse(body)
    for body in (ban, lift, ban):
        log.accept(body)
    log.refuse(_renewal(log), "h1")
    log.accept(replace(expire, fenced_by=FencedBy.BMC))
    for name in ("stale", "unarmed"):
        log.refuse(replace(fail_over, uuid=name))
    log.accept(fail_over)
    log.accept(resolve)
    log.accept(_renewal(log), "h1")
    log.refuse(expire)
    log.accept(replace(expire, renewal=renewal + 1))


def _host_failures(log: Log) -> None:
    log.accept(replace(_renewal(log), node="h2", boot="first"), "h2")
    log.accept(replace(_renewal(log), boot="first"), "h1")
    note = ha.NoteHostFailure(node="h1", renewal=log.state.leases["h1"].renewal)
    log.refuse(replace(note, renewal=0))
    log.accept(note)
    log.refuse(note)
    for boot in ("second", "third"):
        log.accept(replace(_renewal(log), boot=boot), "h1")
    log.accept(c.UncordonNode(node="h1"))
    log.accept(replace(_renewal(log), boot="fourth"), "h1")
    log.accept(ha.ForgetHostFailures(nodes=("h1", "never")))
    vm = log.state.vms["stale"]
    killed = replace(vm.report, state=VmState.FAILED)
    log.accept(c.ReportVm(uuid=vm.uuid, report=killed, fenced=True), vm.node)
    log.accept(RestartCrashedVm(uuid=vm.uuid, power_generation=vm.power_generation), vm.node)


def _live_changes(log: Log) -> None:
    vm = log.state.vms["stale"]
    spec = replace(vm.spec, disk_limit_iops=100)
    log.accept(c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=spec))
    applied = ReportLiveChange(vm.uuid, vm.revision + 1)
    log.refuse(replace(applied, revision=vm.revision), vm.node)
    log.refuse(applied, "h2")
    log.accept(replace(applied, state=ChangeState.FAILED, reason="no bridge"), vm.node)
    log.accept(applied, vm.node)
    logins = LoginChange(Accounts(), before=Logins(password="a"), after=Logins(password="b"))
    log.accept(c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision + 1, spec=spec, logins=logins))
    log.refuse(ReportLogins(vm.uuid, vm.revision + 1, LoginProgress.APPLIED), vm.node)
    for progress in LoginProgress:
        log.accept(ReportLogins(vm.uuid, vm.revision + 2, progress), vm.node)


def _machine_layouts(log: Log) -> None:
    vm = log.state.vms["stale"]
    layout = MachineLayout(root_ports(2), {"rng": "02:00.0"}, {"data": "vdd"}, "pc-q35-7.2")
    report = ReportLayout(vm.uuid, vm.config_revision, layout)
    log.refuse(replace(report, config_revision=vm.config_revision - 1), vm.node)
    log.refuse(report, "h2")
    log.accept(report, vm.node)


def _handovers(log: Log) -> None:
    def begin() -> BeginHandover:
        vm = log.state.vms["unarmed"]
        return BeginHandover(
            uuid=vm.uuid,
            expect_revision=vm.revision,
            expect_since_ms=vm.since_ms,
            reason="disk error",
            is_automatic=True,
        )

    full = NodeHealth(data_disk="the data disk is full", disk_errors=("unarmed",))
    log.accept(ReportHealth(health=NodeHealth(has_foreign_guests=True)), "h1")
    for health in (NodeHealth(hypervisor="libvirtd does not respond"), NodeHealth(), full):
        log.accept(ReportHealth(health=health), "h1")
    log.refuse(ReportHealth(health=full), "w")
    for member, flush_ms in (("h1", 1200), ("w", 4000), ("h1", 0)):
        log.accept(ReportFlushTime(slow_flush_ms=flush_ms), member)
    first = begin()
    log.refuse(replace(first, expect_since_ms=0))
    log.accept(first)
    log.refuse(begin())
    log.accept(CancelHandover(uuid="unarmed", id=first.expect_revision))
    log.accept(second := begin())
    confirm = ConfirmHandover(uuid="unarmed", id=second.expect_revision)
    fail_over = c.RecoverVm(uuid="unarmed", expect_revision=confirm.id + 1, node="h2")
    log.refuse(fail_over)
    log.refuse(replace(confirm, id=first.expect_revision), "h1")
    log.refuse(confirm, "h2")
    log.accept(confirm, "h1")
    log.accept(fail_over)
    log.refuse(CancelHandover(uuid="unarmed", id=confirm.id))
