"""Code outside `blixard.state` asks the table of activities, and keeps no list of its own.

The test reads the source. A function that recognizes two or more activities by their fields would
overlook each activity that is added later.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

import blixard
from blixard.state.activities.kinds import Activity

ROOT = Path(blixard.__file__).parent
PACKAGES = (
    "backups",
    "daemon",
    "notifications",
    "reconcile",
    "replication",
    "scheduler",
    "services",
    "usage",
)
"""The packages that can import the table, and that see the records of VMs."""

SIGNS = {
    Activity.DELETION: "deleting",
    Activity.DRILL: "drill",
    Activity.LIVE_COPY: "live_copy",
    Activity.HANDOVER: "handover current_handover",
    Activity.FAILOVER: "recovering",
    Activity.RETURN: "returning_to",
    Activity.RESTORE: "restoring",
    Activity.REBUILD: "is_rebuilding awaits_rebuilt_root",
    Activity.DISK_MOVE: "moving_disk",
    Activity.MIGRATION: "moving",
    Activity.CLONING: "clone_of cloning",
    Activity.PLAIN_CLONE_SOURCE: "",  # has the sign of the next activity
    Activity.CLONE_SOURCE: "pending_clones",
    Activity.REVERT: "reverting_to",
    Activity.SNAPSHOT: "changing_snapshots",
    Activity.STREAMING: "streaming",
    Activity.VERIFICATION: "verification",
    Activity.BACKUP: "",  # leaves no trace in the VM's record
}
"""The attributes and the functions that reveal each activity."""
_ACTIVITIES = {sign: activity for activity, signs in SIGNS.items() for sign in signs.split()}
_SIGN = re.compile(rf"\b({'|'.join(_ACTIVITIES)})\b")
_NOT_A_VM = {"disk", "observed", "old_disk", "rules", "spec", "volume"}

EXEMPT = {
    "chooses a different step for each activity": """
        reconcile/vm/plan:plan_step=4 reconcile/vm/steps:_execute=2
        reconcile/vm/worker:_run_round=2 reconcile/vm/worker:_handle_failure=2
        reconcile/volumes/loop:_reconcile=2 scheduler/recovery/described_records:prepared=3
        services/base/context:_assign_tenants=2 reconcile/vm/desired:desired_domain=2
        scheduler/ha/handover:assign_down_vm=2
    """,
    "belongs to one activity, which a deletion or a restore alters": """
        reconcile/live_copy/session:start=2 reconcile/live_copy/session:current_vm=2
        reconcile/vm/disk_locks:require_released=2 reconcile/vm/promote_replica:promote_to_disks=2
        reconcile/vm/restore:install_restored_files=3 reconcile/vm/revert:plan_revert=2
        reconcile/vm/worker:_settle_disk_move=2 scheduler/replication/failover:failover_objections=2
        scheduler/vm/update:plan_update=2 services/problems/live_copies:stalled=2
        services/vm/live_copy:cancel_live_copy=2 scheduler/faults:can_send_last_changes=2
    """,
    "chooses a message or a remedy": """
        scheduler/ha/remedies:plan_migration_or_advise=2 scheduler/ha/remedies:fault_remedy=2
        services/problems/vm_remedies:for_lost_host=2 services/problems/vms:_classify=3
        services/problems/vms:_outage=2 services/replication/failover:_reachable_node_refusal=3
        services/views/ha:_vm_view=2
    """,
    "shows or stores the fields": """
        daemon/telemetry/gauges:update_state_gauges=3 reconcile/deletion/guest_data:record_summary=2
        services/views/records:status=3 services/views/records:vm=2
    """,
}
"""``MODULE:FUNCTION=N`` may name N activities, for the reason that is the key."""


def named_activities(function: ast.AST) -> set[Activity]:
    signs = set()
    for node in ast.walk(function):
        if isinstance(node, ast.Attribute) and getattr(node.value, "id", "") not in _NOT_A_VM:
            signs.add(node.attr)
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            signs.add(node.func.id)
    return {_ACTIVITIES[sign] for sign in signs & _ACTIVITIES.keys()}


def private_lists(source: str) -> list[str]:
    if len(set(_SIGN.findall(source))) < 2:  # Parsing every file would take seconds.
        return []
    return [
        f"{getattr(member, 'name', '')}={count}"
        for node in ast.parse(source).body
        for member in (node.body if isinstance(node, ast.ClassDef) else [node])
        if (count := len(named_activities(member))) > 1
    ]


def test_no_function_has_its_own_list_of_activities() -> None:
    assert set(SIGNS) == set(Activity)
    found = {
        f"{path.relative_to(ROOT).with_suffix('')}:{function}"
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
        for function in private_lists(path.read_text())
    }
    exempt = set(" ".join(EXEMPT.values()).split())
    assert sorted(found - exempt) == [], "call obstacle, wait_reason or has_effect of vm_activities"
    assert sorted(exempt - found) == [], "remove these from EXEMPT"


@pytest.mark.parametrize(
    ("body", "is_found"),
    [
        ("return vm.moving is UNSET and not vm.live_copy", True),
        ("if vm.restoring: return False\n return not moving_disk(state, vm)", True),
        ("return any((record.deleting, record.report.streaming))", True),
        ("return vm.clone_of and vm.cloning", False),
        ("return vm.moving and not volume.deleting", False),
    ],
)
def test_planted_list_is_found(body: str, is_found: bool) -> None:
    assert bool(private_lists(f"def is_idle():\n {body}")) is is_found
