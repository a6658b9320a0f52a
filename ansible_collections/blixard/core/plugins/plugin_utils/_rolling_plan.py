# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Decides whether a rolling run may start, and in which order the hosts have their turns. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from ansible_collections.blixard.core.plugins.module_utils import _rolling_record as records
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Host, Json, Node, Options, Turn
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_state import HostState


def without_fulfilled_request(state: HostState, first_run_at: float, options: Options) -> HostState:
    """Spare a host the reboot for blixard_reboot_reason if a run that this run resumes has performed it.

    A host with new packages keeps the reason, because the reason replaces the detection of what they need.
    """
    host, record = state.host, records.parse(state.record) if state.record else None
    if not record or record.first_run_at != first_run_at or options.reboot_check_tasks or host.packages:
        return state
    if host.reboot_reasons != {"reboot-reason": record.fulfilled_request}:
        return state
    host = replace(host, reboot_reasons={}, has_rebooted_on_request=True)
    return replace(state, host=host if host.needs_upgrade or host.outdated_vms else replace(host, drain_plan=None, drain_obstacle=""))


def host_obstacles(states: Sequence[HostState], nodes: Sequence[Node]) -> list[str]:
    found = []
    is_resuming = any(node.has_own_cordon for node in nodes)
    for state in states:
        host, texts = state.host, [state.obstacle, *state.host.obstacles]
        if not host.is_approved and (host.is_resumed or host.has_baseline):
            texts.append("another run has left this host unfinished, and the approved plan omits it: make a new plan")
        # While a host is drained, the other nodes may lack capacity. Each drain is checked again when it starts.
        if host.is_resumed or not is_resuming:
            texts.append(host.drain_obstacle)
        found += [f"{host.name}: {text}" for text in texts if text]
    return found


def quorum_obstacles(due_nodes: Collection[str], nodes: Sequence[Node], can_miss: int, options: Options) -> list[str]:
    voters = [node for node in nodes if node.votes]
    if options.without_majority or not any(voter.name in due_nodes for voter in voters):
        return []
    found = []
    if len(voters) < 3:
        advice = "add voters, or accept this with blixard_without_majority"
        found.append(f"the cluster loses quorum while one of its {len(voters)} voters is down: {advice}")
    unreachable = ", ".join(voter.name for voter in voters if voter.is_unreachable)
    if unreachable and not can_miss:
        found.append(f"the cluster cannot lose another voter while these are unreachable: {unreachable}")
    return found


def batches(hosts: Sequence[Host], nodes: Sequence[Node], can_miss: int, options: Options) -> list[list[str]]:
    """Return the batches of hosts that are out of service at the same time, in order.

    The hosts that an earlier run has changed come first, and must pass their checks before another host is changed.
    Among them, a host that has failed while it had its VMs precedes a drained host. The leader comes last, so that
    leadership changes only once. Only the controller's host follows it, in a batch of its own.
    """
    voters, leaders = {node.name for node in nodes if node.votes}, {node.name for node in nodes if node.leads}

    def order(host: Host) -> tuple[bool, ...]:
        has_failed_in_service = host.is_resumed and not host.was_drained
        return host.is_controller, not host.is_resumed, not has_failed_in_service, not host.has_baseline, host.node in leaders

    due = sorted((host for host in hosts if host.is_due), key=order)
    at_once = 1 if options.debian_release else max(1, options.at_once)
    most_voters = at_once if options.without_majority else max(1, can_miss)
    found = []
    while due:
        batch = [due[0]]
        for host in due[1:]:
            must_wait = host.is_controller or (due[0].has_baseline and not host.has_baseline)
            if not must_wait and len(batch) < at_once and sum(each.node in voters for each in (*batch, host)) <= most_voters:
                batch.append(host)
        found.append([host.name for host in batch])
        due = [host for host in due if host.name not in found[-1]]
    return found


def may_begin(batch: Sequence[str], plan: Json, states: Mapping[str, HostState], lost: Collection[str]) -> bool:
    """Return whether all earlier batches have passed, and no host has failed or is lost."""
    earlier = [host for each in plan["batches"][: plan["batches"].index(list(batch))] for host in each]
    has_failure = any(state.progress.failure for name, state in states.items() if name not in batch)
    return not lost and not has_failure and all(states[host].progress.has_passed for host in earlier)


def turn_of(own: HostState, plan: Json, states: Mapping[str, HostState]) -> Turn:
    """Return what a host's decisions must know about the other hosts."""
    batch = [states[name].host for name in own.batch]
    others = [state for name, state in states.items() if name not in own.batch and state.progress.has_passed]
    faults = {name: text for state in states.values() for name, text in state.progress.faults_of_others.items()}
    return Turn(
        nodes=[host.node for host in batch],
        is_second_batch=plan["batches"][1:2] == [own.batch],
        ceph_daemons=list(dict.fromkeys(daemon for host in batch for daemon in host.ceph_daemons)),
        etcd_members=sum(host.runs_etcd for host in batch),
        earlier_hosts=[] if own.is_concluding else [_comparison(state) for state in others],
        lock_owner=plan["lock_owner"],
        night_started_at=plan["night_started_at"],
        run_at=plan["run_at"],
        first_run_at=plan["first_run_at"],
        is_conclusion=own.is_concluding,
        reported_fault=faults.get(own.host.name) or faults.get(own.host.node, ""),
        has_deferred_reboot=any("defer_reboot" in state.progress.stages for state in states.values()),
    )


def _comparison(state: HostState) -> Json:
    return {
        "host": state.host.name,
        "node": state.host.node,
        "baseline": state.baseline,
        "findings": state.findings,
        "accept": state.accept,
        "inspect_host": state.inspects_host,
        "host_environment": state.environment,
    }
