"""The table of activities is complete, and the state's rules do what the table declares."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

import blixard
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import AbandonBackupOperation
from blixard.model.replicated.host_shutdown import ReportHostShutdown
from blixard.model.replicated.members import MemberRole
from blixard.model.restore_pause import SetRestorePause
from blixard.reconcile.backup.operation_loop import abandoned
from blixard.state.activities import node_activities, vm_activities
from blixard.state.activities.admissions import NODE_ADMISSIONS, VM_ADMISSIONS, Admission
from blixard.state.activities.kinds import (
    Action,
    Activity,
    Disks,
    Effect,
    Fate,
    NodeAction,
    NodeActivity,
    Resource,
)
from blixard.state.activities.traits import NODE_TRAITS, TRAITS
from blixard.state.apply import apply
from tests.state.activities.situations import Situation

OTHER_CONDITIONS = {
    (Activity.HANDOVER, Action.FAIL_OVER): "has not ended the guest",
    (Activity.REVERT, Action.RETURN): "has not ended the guest",
    (Activity.REVERT, Action.RESTORE): "stop the VM",
}
"""The admitted pairs that a rule still refuses, because the guest may be running."""


def test_each_pair_is_declared_exactly_once() -> None:
    for action in Action:
        row = VM_ADMISSIONS[action]
        assert sorted(row.refused + row.waits + row.admitted) == sorted(Activity), action
    for node_action in NodeAction:
        node_row = NODE_ADMISSIONS[node_action]
        declared = node_row.refused + node_row.waits + node_row.admitted
        assert sorted(declared) == sorted(NodeActivity), node_action
    assert (set(TRAITS), set(NODE_TRAITS)) == (set(Activity), set(NodeActivity))


def test_an_undeclared_pair_is_refused() -> None:
    row = Admission(refused=("c",), waits=("b",), admitted=("d",))
    assert row.refusing("abcd") == ("c", "a")


def test_the_product_asks_for_each_action_and_reservation() -> None:
    root = Path(blixard.__file__).parent
    paths = (
        path
        for name in ("state", "scheduler", "reconcile", "services")
        for path in (root / name).rglob("*.py")
    )
    source = "".join(path.read_text() for path in paths if path.parent.name != "activities")
    used = set(re.findall(r"\b(?:Action|NodeAction|Resource|Effect)\.\w+", source))
    assert {
        f"{type(term).__name__}.{term.name}" for term in (*Action, *NodeAction, *Resource, *Effect)
    } <= used


@pytest.mark.parametrize("activity", Activity)
def test_the_rules_refuse_exactly_the_declared_actions(activity: Activity) -> None:
    cluster, host_off, no_snapshots = (Situation(activity) for _ in range(3))
    assert vm_activities.activities(cluster.state, cluster.vm()) == [activity]
    host_off.lose_host()
    no_snapshots.edit(snapshots=UNSET)
    special = {
        Action.FAIL_OVER_FENCED: host_off,
        Action.RETURN_FENCED: host_off,
        Action.RESTORE: no_snapshots,
        Action.REBUILD: cluster if activity is Activity.SNAPSHOT else no_snapshots,
    }
    for action in cluster.commands():
        used = special.get(action, cluster)
        outcome = apply(used.state, used.command(used.commands()[action], "n1")).outcome
        if condition := OTHER_CONDITIONS.get((activity, action)):
            assert condition in outcome.message
        else:
            is_refused = activity in VM_ADMISSIONS[action].refused
            assert bool(outcome.code) is is_refused, (action, outcome.message)
    for action, row in VM_ADMISSIONS.items():
        reason = vm_activities.wait_reason(cluster.state, cluster.vm(), action)
        assert bool(reason) is (activity not in row.admitted)
        obstacle = vm_activities.obstacle(cluster.state, cluster.vm(), action)
        assert obstacle is (activity if reason else None)


@pytest.mark.parametrize("activity", Activity)
def test_the_record_alone_reveals_effects_and_awaited_disks(activity: Activity) -> None:
    vm, traits = Situation(activity).vm(), TRAITS[activity]
    if activity is Activity.REBUILD:
        vm = replace(vm, root_disk_created=False)
    assert {each for each in Effect if vm_activities.has_effect(vm, each)} == set(traits.effects)
    assert vm_activities.awaits_disks(vm) is (traits.disks is Disks.PENDING)
    assert not vm_activities.awaits_disks(vm, ignoring=[activity])


@pytest.mark.parametrize("action", [Action.TAKE_SNAPSHOT, Action.DELETE_SNAPSHOT])
def test_each_change_of_a_snapshot_holds_up_a_clone_and_a_disk_move(action: Action) -> None:
    cluster = Situation()
    cluster.commit(cluster.commands()[action])
    clone = cluster.command(cluster.commands()[Action.CLONE], "n1")
    assert "wait until that is done" in apply(cluster.state, clone).outcome.message
    assert vm_activities.wait_reason(cluster.state, cluster.vm(), Action.MOVE_DISK)


def remove_n1(cluster: Situation) -> None:
    members = cluster.state.members
    learner = replace(members["n1"], role=MemberRole.LEARNER)
    cluster.state = replace(cluster.state, members=members.insert("n1", learner))
    cluster.commit(c.RemoveMember(name="n1", id=1, data_lost=True))


@pytest.mark.parametrize("activity", Activity)
def test_the_removal_of_a_node_gives_each_activity_its_fate(activity: Activity) -> None:
    cluster = Situation(activity)
    cluster.edit(standbys=UNSET)
    if activity in {Activity.DRILL, Activity.CLONING, Activity.RETURN}:
        # A new VM has no old disk, and a second return could not be told from the first.
        cluster.state = replace(cluster.state, old_disks=cluster.state.old_disks.remove("old"))
    remove_n1(cluster)
    for operation in list(abandoned(cluster.state, cluster.now_ms)):
        cluster.commit(AbandonBackupOperation(operation.id))
    vm = cluster.state.vms.get("web")
    remains = vm is not None and activity in vm_activities.activities(cluster.state, vm)
    assert remains is (TRAITS[activity].at_removal is Fate.RESUMES)


def test_the_removal_of_a_node_gives_its_own_activities_their_fates() -> None:
    cluster = Situation()
    cluster.commit(c.CordonNode(node="n1"))
    cluster.commit(ReportHostShutdown(is_shutting_down=True), "n1")
    cluster.commit(SetRestorePause(paused=True))
    assert node_activities.activities(cluster.state, "n1") == list(NodeActivity)
    remove_n1(cluster)
    remaining = [kind for kind, traits in NODE_TRAITS.items() if traits.at_removal is Fate.RESUMES]
    assert node_activities.activities(cluster.state, "n1") == remaining
