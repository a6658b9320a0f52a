# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""The values from which the role rolling_migration decides.

They travel as JSON between the controller and the hosts, so their fields are plain lists and dictionaries.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Dict

Json = Dict[str, Any]

CORDON_REASON = "rolling migration"
"""The role recognizes its own cordons by this reason. It lifts no other cordon."""
MIGRATION_WAYS = ("live", "offline", "restart")


@dataclass(frozen=True)
class Options:
    """The role's variables, without the prefix ``blixard_``."""

    accept: list[str] = field(default_factory=list)
    after_tasks: str = ""
    approved_hosts: list[str] | None = None
    at_once: int = 1
    baseline_directory: str = "/var/lib"
    before_tasks: str = ""
    boot_directory: str = "/boot"
    boot_time_command: str = "cat /proc/sys/kernel/random/boot_id"
    canary: bool = False
    ceph_admin_host: str = ""
    ceph_command: str = ""
    ceph_timeout: int = 3600
    check_host: bool = True
    debian_release: str = ""
    deferred_reboot_seconds: int = 60
    doctor_command: list[str] = field(default_factory=list)
    drained_tasks: str = ""
    expendable_guests: list[str] = field(default_factory=list)
    guests_command: list[str] = field(default_factory=list)
    health_timeout: int = 600
    lock_owner: str = ""
    lock_ttl: int = 60
    migrate_outdated: bool = True
    most_uptime_hours: float = 0
    moves_at_once: int = 0
    qemu_runtime_directory: str = "/run/libvirt/qemu"
    reboot_check_tasks: str = ""
    reboot_command: str = ""
    reboot_reason: str | None = None
    recovery_timeout: int = 1800
    report_hours: float = 12
    soak_time: int = 0
    steering_host: str = ""
    task_timeout: int = 3600
    unmovable: str = "refuse"
    upgrade: str = "running"
    upgrade_tasks: str = ""
    wait_for_ceph: bool = True
    without_majority: bool = False

    @property
    def detects_reboot_reasons(self) -> bool:
        return self.reboot_reason is None or bool(self.reboot_check_tasks)


@dataclass(frozen=True)
class Node:
    """What the cluster says about a node."""

    name: str
    state: str = "active"
    reason: str = ""
    is_witness: bool = False
    votes: bool = False
    leads: bool = False
    is_unreachable: bool = False

    @property
    def has_own_cordon(self) -> bool:
        return self.state != "active" and self.reason == CORDON_REASON

    @property
    def has_operator_cordon(self) -> bool:
        return self.state != "active" and self.reason != CORDON_REASON


@dataclass(frozen=True)
class Host:
    """What the inspection has found, before the run has changed any host."""

    name: str
    node: str
    has_guests: bool = True
    """False for a witness."""
    is_controller: bool = False
    """Whether Ansible runs on this host, whose reboot must then wait until the run has ended."""
    is_approved: bool = True
    runs_etcd: bool = False
    ceph_daemons: list[str] = field(default_factory=list)
    changes_release: bool = False
    needs_upgrade: bool = False
    packages: list[str] = field(default_factory=list)
    waiting_updates: list[Json] = field(default_factory=list)
    """The updates that apt does not install."""
    reboot_reasons: dict[str, str] = field(default_factory=dict)
    """The reasons, by their IDs for blixard_accept."""
    outdated_vms: list[str] = field(default_factory=list)
    pinned_vms: list[str] = field(default_factory=list)
    drain_plan: Json | None = None
    drain_warnings: list[str] = field(default_factory=list)
    drain_obstacle: str = ""
    is_resumed: bool = False
    """Whether an earlier run has left the node cordoned."""
    was_drained: bool = False
    has_baseline: bool = False
    """Whether an earlier run has begun the host's turn, and the host has not passed its last comparison."""
    has_booted_since_baseline: bool = False
    has_rebooted_on_request: bool = False
    """Whether a run that this run resumes has already rebooted the host for the same blixard_reboot_reason."""
    obstacles: list[str] = field(default_factory=list)

    @property
    def unmovable_vms(self) -> list[str]:
        return vms_that_stay(self.drain_plan)

    @property
    def renewable_vms(self) -> list[str]:
        """The VMs that a drain moves from an outdated QEMU into a current one."""
        return [vm for vm in self.outdated_vms if vm not in self.unmovable_vms]

    @property
    def has_work(self) -> bool:
        return bool(self.reboot_reasons or self.renewable_vms or self.needs_upgrade or self.is_resumed or self.has_baseline)

    @property
    def is_due(self) -> bool:
        return self.has_work and self.is_approved


@dataclass(frozen=True)
class Turn:
    """The part of the run that surrounds a host's turn."""

    nodes: list[str] = field(default_factory=list)
    """The nodes of the host's batch."""
    is_second_batch: bool = False
    ceph_daemons: list[str] = field(default_factory=list)
    etcd_members: int = 0
    earlier_hosts: list[Json] = field(default_factory=list)
    """The hosts that have passed their checks, with what is needed to compare them again."""
    lock_owner: str = ""
    night_started_at: float = 0
    run_at: float = 0
    """When the run was planned. The records identify a run by this time."""
    first_run_at: float = 0
    """The `run_at` of the first of the runs that this run resumes, or else its own."""
    is_conclusion: bool = False
    """Whether all turns have ended."""
    reported_fault: str = ""
    """A fault of this host that the turn of another host has found."""
    has_deferred_reboot: bool = False


@dataclass(frozen=True)
class Progress:
    """What this run has done to a host. A new run starts from what the host and the cluster show."""

    stages: list[str] = field(default_factory=list)
    """The stages that have ended, in order."""
    checks: list[str] = field(default_factory=list)
    """The checks that the host has passed for its next stage."""
    reboot_reasons: dict[str, str] = field(default_factory=dict)
    reboot_seconds: float = 0
    outdated_vms: list[str] = field(default_factory=list)
    unmovable_vms: list[str] = field(default_factory=list)
    waiting_updates: list[Json] = field(default_factory=list)
    remaining_reasons: list[str] = field(default_factory=list)
    """The reasons for a further reboot at the end of the turn."""
    notes: list[str] = field(default_factory=list)
    failure: str = ""
    failed_stage: str = ""
    has_broken_packages: bool = False
    has_lost_lock: bool = False
    stays_down: bool = False
    running_tasks: str = ""
    """The failed tasks whose commands are still running."""
    canary_failure: str = ""
    suspects: list[str] = field(default_factory=list)
    """The other nodes with which the canary has failed."""
    faults_of_others: dict[str, str] = field(default_factory=dict)
    """Messages by host name, or by node name for a suspect."""
    has_late_fault: bool = False

    @property
    def renewable_vms(self) -> list[str]:
        return [vm for vm in self.outdated_vms if vm not in self.unmovable_vms]

    @property
    def has_passed(self) -> bool:
        return "finish" in self.stages or "defer_reboot" in self.stages


def vms_that_stay(operation: Json | None) -> list[str]:
    return [step["name"] for step in (operation["steps"] if operation else ()) if step["way"] == "leave"]
