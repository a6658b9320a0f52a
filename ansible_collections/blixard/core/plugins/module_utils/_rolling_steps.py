# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Decides what the role rolling_migration does next on a host. Pure.

A host passes through the STAGES that apply to it, in order. A stage consists of its checks and one final step.
`next_step` chooses a step, and `after_step` judges the step's result.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Callable

from ansible_collections.blixard.core.plugins.module_utils._rolling_model import (
    CORDON_REASON,
    Host,
    Json,
    Node,
    Options,
    Progress,
    Turn,
    vms_that_stay,
)

TASK_FILE_STEPS = frozenset(
    "soak wait_for_ceph inspect_earlier_hosts wait_for_etcd upgrade_packages upgrade_release run_hook detect_with_hook "
    "cordon drain reboot defer_reboot run_canary activate".split()
)
"""The steps that a file in the role's tasks/steps performs. The other steps only read, wait or keep records."""
CLEANUP_STAGES = ("quarantine", "late_quarantine", "revert")
PERSISTENT_REASONS = ("kernel/", "microcode")
"""A further reboot would not remove these reasons."""


@dataclass(frozen=True)
class Situation:
    """Everything on which a decision depends. `node` is the cluster's current answer."""

    host: Host
    node: Node
    turn: Turn
    options: Options
    progress: Progress

    def has_ended(self, stage: str) -> bool:
        return stage in self.progress.stages

    def upgrades(self, when: str) -> bool:
        return self.host.needs_upgrade and self.options.upgrade == when

    @property
    def needs_drain(self) -> bool:
        return bool(self.progress.reboot_reasons or self.progress.renewable_vms or self.upgrades("drained"))

    @property
    def is_drained(self) -> bool:
        """From here on, a host that fails does not return to service."""
        return self.has_ended("drain") or self.has_ended("skip_drain")

    @property
    def is_out_of_service(self) -> bool:
        return self.is_drained or self.host.is_resumed

    @property
    def may_change_after_drain(self) -> bool:
        return self.upgrades("drained") or bool(self.options.drained_tasks)

    @property
    def needs_reboot(self) -> bool:
        return self.is_drained and bool(self.progress.reboot_reasons)

    @property
    def verifies_reboot(self) -> bool:
        return self.has_ended("reboot") and self.options.detects_reboot_reasons


@dataclass(frozen=True)
class Stage:
    name: str
    step: str
    applies: Callable[[Situation], object] = lambda _: True
    checks: tuple[str, ...] = ()


@dataclass(frozen=True)
class Step:
    """`rank` orders the steps of different hosts: in a batch, only the hosts with the lowest rank proceed."""

    name: str
    stage: str
    rank: int


# Any earlier step may have taken hours. The quorum comes last, so that no other wait can outdate the cluster's answer.
_CLUSTER = ("compare_earlier_hosts", "inspect_earlier_hosts", "wait_for_etcd", "wait_for_quorum")
_WITH_CEPH = ("wait_for_ceph", *_CLUSTER)
_WHILE_DRAINED = (*_WITH_CEPH, "check_cordon")
_REBOOT = ("check_bootable", "check_guests", *_WHILE_DRAINED)
VOLATILE_CHECKS = ("wait_for_quorum", "check_cordon", "check_lock")
"""These checks count only if no other task runs between them and their step."""

_CHECK_APPLIES: dict[str, Callable[[Situation], object]] = {
    "check_bootable": lambda s: s.options.check_host,
    "check_guests": lambda s: s.host.has_guests,
    "wait_for_ceph": lambda s: s.options.wait_for_ceph and s.turn.ceph_daemons,
    "compare_earlier_hosts": lambda s: any(not host["inspect_host"] for host in s.turn.earlier_hosts),
    "inspect_earlier_hosts": lambda s: any(host["inspect_host"] for host in s.turn.earlier_hosts),
    "wait_for_etcd": lambda s: s.host.runs_etcd and not s.options.without_majority,
    "wait_for_quorum": lambda _: True,
    "check_cordon": lambda s: s.host.has_guests,
    "check_lock": lambda _: True,
}

STAGES = (
    Stage("soak", "soak", lambda s: s.turn.is_second_batch and s.options.soak_time),
    Stage("start", "wait_for_node"),
    Stage("baseline", "record_baseline", checks=_WITH_CEPH),
    # Otherwise each run would defer another reboot of this host, and succeed.
    Stage(
        "verify_deferred_reboot",
        "verify_deferred_reboot",
        lambda s: s.host.is_controller and s.host.is_resumed and s.host.has_booted_since_baseline and s.options.detects_reboot_reasons,
    ),
    Stage("upgrade", "upgrade_packages", lambda s: s.upgrades("running") and not s.options.upgrade_tasks, _WITH_CEPH),
    Stage("upgrade_tasks", "run_hook", lambda s: s.upgrades("running") and s.options.upgrade_tasks, _WITH_CEPH),
    Stage("detect", "detect_with_hook", lambda s: s.options.reboot_check_tasks),
    Stage("assess", "assess"),
    # Changes to the drained host may still make it bootable.
    Stage(
        "check_bootable",
        "check_bootable",
        lambda s: s.options.check_host and s.progress.reboot_reasons and not (s.may_change_after_drain or s.host.changes_release),
    ),
    Stage("before_tasks", "run_hook", lambda s: s.needs_drain and s.options.before_tasks),
    # A VM that moved to another host of the batch would later return to that host instead of its own.
    Stage("cordon_batch", "cordon", lambda s: s.needs_drain and s.host.has_guests and len(s.turn.nodes) > 1 and s.node.state == "active"),
    Stage("drain", "drain", lambda s: s.needs_drain and s.host.has_guests, _CLUSTER),
    Stage("skip_drain", "proceed", lambda s: s.needs_drain and not s.host.has_guests),
    Stage("drained_upgrade", "upgrade_packages", lambda s: s.upgrades("drained") and not s.options.upgrade_tasks, _WHILE_DRAINED),
    Stage("drained_upgrade_tasks", "run_hook", lambda s: s.upgrades("drained") and s.options.upgrade_tasks, _WHILE_DRAINED),
    Stage("release", "upgrade_release", lambda s: s.host.changes_release, _WHILE_DRAINED),
    Stage("drained_tasks", "run_hook", lambda s: s.is_drained and s.options.drained_tasks, _WHILE_DRAINED),
    Stage("detect_drained", "detect_with_hook", lambda s: s.is_drained and s.may_change_after_drain and s.options.reboot_check_tasks),
    Stage("assess_drained", "assess", lambda s: s.is_drained and s.may_change_after_drain),
    Stage("defer_reboot", "defer_reboot", lambda s: s.needs_reboot and s.host.is_controller, _REBOOT),
    Stage("reboot", "reboot", lambda s: s.needs_reboot, _REBOOT),
    Stage("finish_release", "finish_release", lambda s: s.host.changes_release),
    Stage("wait_for_host", "wait_for_host"),
    # These tasks precede the comparison, because they may complete the boot, for example by mounting a pool.
    Stage("after_tasks", "run_hook", lambda s: s.is_out_of_service and s.options.after_tasks),
    Stage("detect_rebooted", "detect_with_hook", lambda s: s.verifies_reboot and s.options.reboot_check_tasks),
    Stage("verify_reboot", "verify_reboot", lambda s: s.verifies_reboot),
    Stage("compare", "compare"),
    Stage("canary", "run_canary", lambda s: s.options.canary and s.host.has_guests and not s.node.has_operator_cordon),
    Stage("repeat_canary", "run_canary", lambda s: s.progress.suspects),
    Stage("activate", "activate", lambda s: s.is_out_of_service and s.host.has_guests and not s.node.has_operator_cordon, ("check_lock",)),
    # The protection that depends on a cordoned node cannot recover.
    Stage("recovery", "wait_for_recovery", lambda s: not s.node.has_operator_cordon),
    Stage("finish", "find_open_work"),
)
_POSITION = {stage.name: position for position, stage in enumerate(STAGES)}
_PROVING = range(_POSITION["wait_for_host"], _POSITION["activate"])
_RANKS_PER_STAGE = 10
_LAST_RANK = _RANKS_PER_STAGE * len(STAGES)


def next_step(situation: Situation) -> Step | None:
    """Return the host's next step, or None if the run has nothing more to do on the host."""
    if situation.turn.is_conclusion:
        return _conclusion_step(situation)
    progress = situation.progress
    if progress.failure:
        return _cleanup_step(situation)
    if progress.has_passed:
        return None
    first = _POSITION[progress.stages[-1]] + 1 if progress.stages else 0
    stage = next(stage for stage in STAGES[first:] if stage.applies(situation))
    rank = _RANKS_PER_STAGE * _POSITION[stage.name]
    for offset, check in enumerate(stage.checks):
        if check not in progress.checks and _CHECK_APPLIES[check](situation):
            return Step(check, stage.name, rank + offset)
    return Step(stage.step, stage.name, rank + len(stage.checks))


def _cleanup_step(s: Situation) -> Step | None:
    """Keep VMs away from a host that may be damaged, and return an unchanged host to service."""
    progress = s.progress
    if not s.host.has_guests or progress.stays_down or s.has_ended("quarantine") or s.has_ended("revert"):
        return None
    if progress.has_broken_packages or _POSITION.get(progress.failed_stage, -1) in _PROVING:
        return Step("cordon", "quarantine", _LAST_RANK) if s.node.state == "active" else None
    has_begun_drain = s.has_ended("cordon_batch") or progress.failed_stage in ("cordon_batch", "drain")
    if has_begun_drain and not (s.is_out_of_service or s.node.has_operator_cordon or progress.has_lost_lock):
        return Step("activate", "revert", _LAST_RANK + 1)
    return None


def _conclusion_step(s: Situation) -> Step | None:
    progress = s.progress
    if progress.has_late_fault:
        needs_cordon = s.host.has_guests and not (s.node.has_operator_cordon or s.has_ended("late_quarantine"))
        return Step("cordon", "late_quarantine", _LAST_RANK) if needs_cordon else None
    if s.turn.reported_fault:
        return Step("proceed", "accept_fault", _LAST_RANK)
    if not s.has_ended("finish") or s.has_ended("close"):
        return None
    # A deferred reboot leaves no time to wait, and the hosts were compared just before it was scheduled.
    if not (s.has_ended("last_comparison") or s.turn.has_deferred_reboot):
        return Step("compare_in_service", "last_comparison", _LAST_RANK)
    return Step("close_record", "close", _LAST_RANK)


def after_step(s: Situation, step: Step, result: Json) -> Progress:
    """Return the progress after a step. The result of a step that could not be performed has `failed` and `msg`."""
    progress = s.progress
    if step.stage in (*CLEANUP_STAGES, "accept_fault", "last_comparison", "close"):
        return replace(_after_turn(s, step, result), stages=[*progress.stages, step.stage])
    if result.get("failed"):
        progress = _after_failure(progress, step, result)
    elif step.name in _JUDGES:
        progress = _JUDGES[step.name](s, result)
    if progress.failure:
        return replace(progress, failed_stage=step.stage, checks=[])
    stage = STAGES[_POSITION[step.stage]]
    if step.name != stage.step:
        return replace(progress, checks=[*progress.checks, step.name])
    # A host that is alone in its batch does not wait between these stages, and they change nothing.
    keeps_checks = step.name in ("record_baseline", "assess", "check_bootable") and len(s.turn.nodes) == 1
    progress = replace(progress, stages=[*progress.stages, stage.name], checks=progress.checks if keeps_checks else [])
    return _blame_suspects(s, progress) if stage.name == "finish" and progress.suspects else without_volatile_checks(progress)


def without_volatile_checks(progress: Progress) -> Progress:
    return replace(progress, checks=[check for check in progress.checks if check not in VOLATILE_CHECKS])


def _after_failure(progress: Progress, step: Step, result: Json) -> Progress:
    if step.stage == "canary" and result.get("suspects"):
        return replace(progress, suspects=list(result["suspects"]), canary_failure=result["msg"])
    # Ansible also returns `rebooted` after it has given up waiting for the host.
    if step.name == "reboot" and result.get("rebooted"):
        return replace(progress, stays_down=True, failure=f"the host did not come back from its reboot ({result['msg']})")
    has_lost_lock = (result.get("error") or {}).get("reason", "").startswith("maintenance_lock")
    return replace(progress, failure=result["msg"], has_lost_lock=has_lost_lock)


def _after_turn(s: Situation, step: Step, result: Json) -> Progress:
    progress = s.progress
    if step.stage == "accept_fault":
        return replace(progress, failure=s.turn.reported_fault, has_late_fault=True)
    if step.stage == "last_comparison" and (fault := _late_fault(s.host.name, result, s.options.accept)):
        return replace(progress, failure=fault, has_late_fault=True)
    if step.name == "cordon" and (result.get("failed") or "node" not in result):
        advice = f"The cordon has failed, so first run: blixard node cordon {s.host.node} --reason '{CORDON_REASON}'"
        return replace(progress, failure=f"{progress.failure}. {advice}")
    if step.stage == "close" and result.get("failed"):
        return replace(progress, failure=result["msg"])
    return progress


def _accept_advice(accepted: list[str], ids: list[str]) -> str:
    return "If this is intended, run the playbook with -e blixard_accept=" + ",".join([*accepted, *ids])


def _regression_text(result: Json, accepted: list[str]) -> str:
    return f"{result['msg']}. " + _accept_advice(accepted, [regression["id"] for regression in result["regressions"]])


def _late_fault(host: str, result: Json, accepted: list[str]) -> str:
    if "regressions" not in result:
        return f"{host} cannot be compared with its baseline: {result.get('msg', 'no answer')}"
    return f"{host} has become worse after its turn: {_regression_text(result, accepted)}" if result["regressions"] else ""


def _stop_for(progress: Progress, faults: dict[str, str]) -> Progress:
    messages = ". ".join(dict.fromkeys(faults.values()))
    return replace(progress, faults_of_others=faults, failure=f"stopped because of {', '.join(faults)}: {messages}")


def _blame_suspects(s: Situation, progress: Progress) -> Progress:
    suspicion = (
        f"{' or '.join(progress.suspects)} is probably faulty, because {s.host.node} passes the canary only with other nodes. "
        f"At first, {progress.canary_failure}"
    )
    return _stop_for(progress, dict.fromkeys(progress.suspects, suspicion))


def _judge_earlier_hosts(s: Situation, result: Json) -> Progress:
    found = ((each["blixard_earlier_host"]["host"], each) for each in result["results"])
    faults = {host: fault for host, each in found if (fault := _late_fault(host, each, s.options.accept))}
    return _stop_for(s.progress, faults) if faults else s.progress


def _judge_command(s: Situation, result: Json) -> Progress:
    if result.get("rc") == 0:
        return s.progress
    output = "\n".join(filter(None, (result.get(key, "").strip() for key in ("stdout", "stderr"))))
    return replace(s.progress, failure=output or result.get("msg") or "a command has failed without a message")


def _judge_upgrade(s: Situation, result: Json) -> Progress:
    return replace(_judge_command(s, result), has_broken_packages="not fully installed" in result.get("stderr", ""))


def _judge_assessment(s: Situation, result: Json) -> Progress:
    if s.is_drained:
        return replace(s.progress, reboot_reasons=result["reasons"] or s.progress.reboot_reasons)
    return replace(s.progress, reboot_reasons=result["reasons"], outdated_vms=result["outdated_vms"], unmovable_vms=s.host.unmovable_vms)


def _judge_drain(s: Situation, result: Json) -> Progress:
    return replace(s.progress, unmovable_vms=vms_that_stay(result["operation"])) if result["operation"] else s.progress


def _judge_guests(s: Situation, result: Json) -> Progress:
    if not result["guests"]:
        return s.progress
    return replace(s.progress, failure="the host was not rebooted, because guests are still running on it: " + ", ".join(result["guests"]))


def _judge_cordon(s: Situation, _result: Json) -> Progress:
    if s.node.state != "active":
        return s.progress
    return replace(s.progress, failure="the node was activated during its turn, so VMs can arrive on it")


def _judge_remaining_reasons(s: Situation, reasons: dict[str, str], earlier: dict[str, str]) -> Progress:
    for key, text in reasons.items():
        remains = text == earlier.get(key) if key == "reboot-reason" else key.startswith(PERSISTENT_REASONS)
        if remains and key not in s.options.accept:
            sentences = [f"after the reboot, the reason remains: {text}"]
            sentences += ["Check the default entry of the boot loader"] if key.startswith("kernel/") else []
            sentences += ["Then reboot the host by hand"] if s.host.is_controller else []
            return replace(s.progress, failure=". ".join([*sentences, _accept_advice(s.options.accept, [key])]))
    return s.progress


def _return_notes(result: Json) -> list[str]:
    """A return that fails leaves the node active, and the VMs running on other nodes."""
    return [*map(str, result.get("warnings", ())), *([result["error"]["message"]] if "error" in result else [])]


def _judge_comparison(s: Situation, result: Json) -> Progress:
    if not result["regressions"]:
        return s.progress
    return replace(s.progress, failure=f"{s.host.node} is worse than before its turn: {_regression_text(result, s.options.accept)}")


def _judge_recovery(s: Situation, result: Json) -> Progress:
    if not result["regressions"]:
        return s.progress
    text = _regression_text(result, s.options.accept)
    return replace(s.progress, failure=f"the VMs have not recovered within {s.options.recovery_timeout} s: {text}")


def _judge_open_work(s: Situation, result: Json) -> Progress:
    remaining = [text for key, text in result["reasons"].items() if key != "uptime"]
    return replace(s.progress, waiting_updates=result["waiting_updates"], remaining_reasons=remaining)


_JUDGES: dict[str, Callable[[Situation, Json], Progress]] = {
    "wait_for_ceph": _judge_command,
    "compare_earlier_hosts": _judge_earlier_hosts,
    "inspect_earlier_hosts": _judge_earlier_hosts,
    "verify_deferred_reboot": lambda s, _: _judge_remaining_reasons(s, s.host.reboot_reasons, s.host.reboot_reasons),
    "upgrade_packages": _judge_upgrade,
    "upgrade_release": _judge_command,
    "assess": _judge_assessment,
    "check_bootable": _judge_command,
    "drain": _judge_drain,
    "check_guests": _judge_guests,
    "check_cordon": _judge_cordon,
    "reboot": lambda s, result: replace(s.progress, reboot_seconds=result["elapsed"]),
    "verify_reboot": lambda s, result: _judge_remaining_reasons(s, result["reasons"], s.progress.reboot_reasons),
    "compare": _judge_comparison,
    "activate": lambda s, result: replace(s.progress, notes=[*s.progress.notes, *_return_notes(result)]),
    "wait_for_recovery": _judge_recovery,
    "find_open_work": _judge_open_work,
}
