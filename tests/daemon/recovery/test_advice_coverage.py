"""Each kind of problem that advises a command has a test that follows the advice.

Such a test provokes the problem, runs the printed command, and checks that the problem clears and
that the newest good data still exists. In this directory, a test counts for each kind that it
passes to `OperatedCluster.follow`, or to `problem` if it also calls `until_cleared`.
"""

from __future__ import annotations

import re
from pathlib import Path

from blixard.model.problem import ProblemKind
from tests.services.problems.test_rules import CASES, after
from tests.support.remedies import advised_commands

DIRECTORY = Path(__file__).parent
HOST_TESTS = DIRECTORY.parents[1] / "system/lab/test_host_advice.py"

LAB = "../system/lab/test_host_problems.py"
REAL_HOST = "../system/real_host/test_redundancy.py"
TESTED_ELSEWHERE = {
    "bond_degraded": f"{REAL_HOST}::test_cable_of_a_bond_is_plugged_in_again",
    "raid_degraded": f"{REAL_HOST}::test_disk_of_an_array_is_replaced",
    "duplicate_host_uuid": f"{LAB}::test_host_gets_its_own_uuid",
    "network_path_down": f"{LAB}::test_blocked_port_is_opened",
    "vm_nic_disconnected": f"{LAB}::test_guest_is_attached_to_its_recreated_bridge",
    "node_unstable": "ha/test_unstable_hosts.py::test_flapping_host_is_emptied_and_avoided",
    "state_diverged": "cluster/test_state_check.py::test_leader_agent_and_witness_are_repaired",
    "live_copy_stalled": "vm/test_live_restore.py::test_advice_and_waiting_work",
    "vm_disk_lost": "vm/test_lost_disks.py::test_advice_restores_only_the_lost_disks",
    "orphaned_disks": "vm/test_strays.py::test_disks_that_are_newer_than_the_state_are_adopted",
    "quorum_at_risk": (
        "relay/test_quorum.py::test_status_predicts_the_loss_of_quorum_and_doctor_explains_it"
    ),
}
HOST_COMMANDS = {
    "clock_skew": {"timedatectl", "chronyc"},
    "node_not_ready": {"journalctl"},
    "node_unhealthy": {"systemctl"},
    "pool_degraded": {"ceph"},
    "relay_unreachable": {"systemctl"},
}
"""The kinds that advise only other programs. `HOST_TESTS` runs these on lab hosts."""
WITHOUT_COMMANDS = {
    "catalog_name_taken",
    "duplicate_address",
    "image_damaged",
    "link_down",
    "link_drops_large_packets",
    "link_loses_packets",
    "log_disk_slow",
    "pool_unsafe_for_ha",
    "quorum_depends_on_relay",
    "replica_damaged",
    "vm_change_failed",
    "vm_image_unavailable",
    "vm_logins_pending",
    "volume_move_failed",
}


def kinds_followed_here() -> set[str]:
    kinds = set()
    for path in DIRECTORY.glob("test_*_advice.py"):
        for test in path.read_text().split("\nasync def test_")[1:]:
            methods = "follow|problem" if ".until_cleared(" in test else "follow"
            kinds.update(re.findall(rf'cluster\.(?:{methods})\(\s*"(\w+)"', test))
    return kinds


def test_each_kind_has_a_test_or_needs_none() -> None:
    covered = kinds_followed_here().union(TESTED_ELSEWHERE, HOST_COMMANDS, WITHOUT_COMMANDS)
    assert covered == set(ProblemKind)


def test_registered_tests_exist() -> None:
    for kind, test_id in TESTED_ELSEWHERE.items():
        path, name = test_id.split("::")
        source = (DIRECTORY.parent / path).read_text()
        assert f"def {name}(" in source and f'"{kind}"' in source, test_id
    for kind in HOST_COMMANDS:
        assert f'"{kind}"' in HOST_TESTS.read_text(), kind


def test_exempt_kinds_advise_no_other_command() -> None:
    for kind, _, _, steps in CASES:
        if kind in HOST_COMMANDS or kind in WITHOUT_COMMANDS:
            for problem in (found for found in after(*steps).problems() if found.kind == kind):
                programs = set(re.findall(r"(?<!\w)'(\w+) ", problem.remedy))
                assert programs <= HOST_COMMANDS.get(kind, set()), problem
                assert not advised_commands(problem.remedy)
