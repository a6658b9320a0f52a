"""Every field of the state declares its tenant filter, its Watch key and its audit owner.

Without a decision, a new table is visible to all tenants, never refreshed in the web UI, and
audited as cluster-wide. The declarations are checked against the newest recorded history.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from operator import attrgetter
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.audit import AuditEvent
from blixard.model.network import NetworkSpec
from blixard.model.pool import PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.catch_up import CatchUp, FinishScan
from blixard.model.replicated.networks import DropNetwork, PutNetwork
from blixard.model.replicated.pools import DropPool, PutPool
from blixard.model.requests import WatchKind
from blixard.model.restore_pause import DeclareLost, PrepareRestoredState
from blixard.model.schedule import BackupScheduleSpec, DropSchedule, PutSchedule
from blixard.model.tenant import SHARED
from blixard.model.vm_recovery import DeleteOldDisk
from blixard.services.watch.differences import changed_keys, changed_topics
from blixard.services.watch.tracker import Tracker
from blixard.state import audit
from blixard.state.apply import apply
from blixard.state.audit_descriptions import resource_owner
from blixard.state.cluster import ClusterState
from blixard.state.scope import Scope
from tests.state.test_recorded_history import RECORDED

SCOPE = "blixard.state.scope"


class Table(NamedTuple):
    """The declaration of a table.

    :param watch: the kind of row or the topic that reports a change; '' if no client lists it.
    :param owner: returns a record's tenant for the audit log; None for a cluster-wide table.
    :param tenant_filter: the code that hides other tenants' records; '' for a cluster-wide table.
    """

    watch: str
    owner: Callable[[Any], str] | None = None
    tenant_filter: str = ""


TABLES = {
    "vms": Table("vms", attrgetter("owner"), SCOPE),
    "images": Table("images", attrgetter("owner"), SCOPE),
    "volumes": Table("volumes", attrgetter("owner"), SCOPE),
    "operations": Table("operations", lambda record: "" if record.plan else record.owner, SCOPE),
    "backup_operations": Table("backup_operations", attrgetter("tenant"), SCOPE),
    "old_disks": Table("old_disks", attrgetter("owner"), SCOPE),
    "deleted_vms": Table("deleted_vms", attrgetter("vm.owner"), SCOPE),
    "vm_retention_seconds": Table("deleted_vms"),
    "schedules": Table("schedules", attrgetter("tenant"), SCOPE),
    "networks": Table("networks", attrgetter("spec.tenant"), SCOPE),
    "security_groups": Table("security_groups", attrgetter("tenant"), SCOPE),
    "pools": Table("pools", attrgetter("spec.tenant"), "blixard.services.pools.service"),
    "quotas": Table("quotas", attrgetter("tenant"), "blixard.services.access.policies_quotas"),
    # A token can have several tenants, which its audit record lists as fields.
    "tokens": Table("tokens", None, "blixard.services.access.delegation"),
    "runs": Table("schedules", None, "blixard.services.backup.schedules"),
    "drills": Table("drills", None, "blixard.services.backup.access"),
    "backup_transfers": Table("", None, "blixard.services.backup.access"),
    "devices": Table("devices", None, "blixard.services.views.devices"),
    "device_classes": Table("devices", None, "blixard.services.views.devices"),
    "maintenance_lock": Table(""),  # clients poll the list of problems
    "restore_pause": Table("schedules"),
    "offsite_copies": Table("offsite_copies"),
    **dict.fromkeys(("nodes", "rooms", "cordons", "health"), Table("nodes")),
    **{name: Table(name) for name in ("members", "enrolments", "policies", "bmcs")},
    "notifications": Table("notifications"),
    **dict.fromkeys(("image_rules", "placement_rules", "platforms"), Table("rules")),
    **dict.fromkeys(("leases", "ha_disarmed"), Table("ha")),
    **dict.fromkeys(("launches", "boot_traces", "wrong_clocks", "removed_members"), Table("")),
    "host_shutdowns": Table(""),
    "cpu_topologies": Table(""),
    # Clients poll GetBalancingStatus, because its usage figures are not in the state.
    "balancing": Table(""),
}
INTERNAL = {
    "indexes of the VMs": "vm_writes vm_names vms_by_node vms_by_volume armed_by_node "
    "replicas_by_node macs addresses clones loads groups memory_usage failover_demand "
    "device_users_by_node core_users_by_node",
    "results for retries": "results result_order result_window_ms evicted_ms forgotten_age_ms",
    "identity and counters": "cluster_id level clock_ms age_ms last_network_number",
    "the catch-up": "catch_up record_origins",
    "disaster recovery": "incarnation history_gaps backup_position restore_unacknowledged_by",
}
"""The fields that are not tables of resources."""
CLUSTER_COMMANDS = (
    c.RemoveMember,
    c.UncordonNode,
    DeclareLost,
    PrepareRestoredState,
    CatchUp,
    FinishScan,
)
"""These commands act on a node, and change the records of several tenants as a side effect."""


class Step(NamedTuple):
    before: ClusterState
    command: c.Command
    after: ClusterState
    event: AuditEvent | None


@pytest.fixture(scope="module")
def steps() -> list[Step]:
    lines = RECORDED[-1].read_text().splitlines()[:-1]
    commands = [c.decode(base64.b64decode(line.split()[1])) for line in lines]
    commands += [
        c.Command(level=c.FEATURE_LEVEL, at_ms=commands[-1].at_ms, proposer="n1", body=body)
        for body in (
            PutNetwork(spec=NetworkSpec(name="reserved", tenant="shop")),
            DropNetwork(name="reserved"),
            PutPool(spec=PoolSpec(name="reserved", path="/mnt/shop", tenant="shop"), id="ab" * 8),
            DropPool(name="reserved"),
            PutSchedule(spec=BackupScheduleSpec(name="reserved"), tenant="shop", uuid="reserved"),
            DropSchedule(name="reserved", expect_revision=1),
        )
    ]
    state, found = ClusterState(), []
    for command in commands:
        after, outcome = apply(state, command)
        found.append(Step(state, command, after, audit.describe(state, command, after, outcome)))
        state = after
    return found


def changing(steps: list[Step], name: str) -> list[Step]:
    return [step for step in steps if getattr(step.before, name) is not getattr(step.after, name)]


def test_every_field_is_declared() -> None:
    declared = [*TABLES, *" ".join(INTERNAL.values()).split()]
    assert sorted(declared) == sorted(ClusterState.__struct_fields__)


@pytest.mark.parametrize("name", [name for name in TABLES if not TABLES[name].tenant_filter])
def test_a_table_without_a_filter_has_no_tenants(steps: list[Step], name: str) -> None:
    # The owner of the maintenance lock is a playbook run or a person.
    fields = {"tenant", "tenants"} | (set() if name == "maintenance_lock" else {"owner"})
    for step in changing(steps, name):
        table = getattr(step.after, name)
        for record in table.values() if isinstance(table, HashTrieMap) else [table]:
            assert not fields & set(dir(getattr(record, "spec", record)))


@pytest.mark.parametrize("name", [name for name in TABLES if TABLES[name].tenant_filter == SCOPE])
def test_a_stranger_sees_no_record_of_a_tenant(steps: list[Step], name: str) -> None:
    owner, hidden = TABLES[name].owner, 0
    assert owner is not None
    for step in changing(steps, name):
        view = Scope(["stranger"]).view(step.after)
        visible = list(view.visible_vms() if name == "vms" else getattr(view, name).values())
        assert set(map(owner, visible)) <= {"", SHARED}
        hidden += len(getattr(step.after, name)) - len(visible)
    assert hidden


@pytest.mark.parametrize("name", [name for name in TABLES if TABLES[name].watch])
def test_watch_reports_a_change(steps: list[Step], name: str) -> None:
    key = TABLES[name].watch

    def is_reported(step: Step) -> bool:
        if key not in set(WatchKind):
            changed = replace(step.before, **{name: getattr(step.after, name)})
            return key in changed_topics(step.before, changed)
        tracker = Tracker([WatchKind(key)], clock=lambda: 0.0)
        list(tracker.update(step.before, 1, "n1"))
        return any(snapshot.changes.keys for snapshot in tracker.update(step.after, 2, "n1"))

    assert any(map(is_reported, changing(steps, name)))


@pytest.mark.parametrize("name", [name for name in TABLES if TABLES[name].owner])
def test_audit_records_name_the_owner(steps: list[Step], name: str) -> None:
    owner, checked = TABLES[name].owner, 0
    assert owner is not None
    for before, command, after, event in changing(steps, name):
        if event is None or isinstance(command.body, CLUSTER_COMMANDS):
            continue
        old, new = getattr(before, name), getattr(after, name)
        if owners := {owner(old.get(key) or new[key]) for key in changed_keys(old, new)} - {""}:
            assert event.tenant in owners, command.body
            checked += 1
    assert checked


def test_an_old_disk_keeps_its_audit_owner_without_its_vm(steps: list[Step]) -> None:
    step = next(s for s in changing(steps, "old_disks") if type(s.command.body) is DeleteOldDisk)
    state = replace(step.before, vms=HashTrieMap(), vm_names=HashTrieMap())
    assert step.event is not None
    assert resource_owner(state, step.command, step.event.resource) == step.event.tenant != ""
    assert resource_owner(state, replace(step.command, level=18), step.event.resource) == ""
