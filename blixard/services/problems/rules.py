"""Derives the list of problems from the facts. Pure.

A rule is a function that yields at most one problem for each kind and subject. To add a kind, add
a `ProblemKind`, a rule, a row in docs/operations/problems.md, and a test of its remedy: see
tests/daemon/recovery/test_advice_coverage.py.
"""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.services.problems import (
    backup_coverage,
    backup_operations,
    backup_stores,
    backups,
    certificates,
    cpu_baseline,
    credentials,
    deletions,
    devices,
    divergence,
    duplicate_addresses,
    guests,
    hosts,
    isolation,
    links,
    live_copies,
    log_disks,
    lost_disks,
    maintenance,
    network_paths,
    networks,
    nodes,
    notifications,
    offsite,
    operations,
    outdated_qemu,
    policies,
    quorum,
    restore_pause,
    stalls,
    storage,
    strays,
    vms,
)
from blixard.services.problems.facts import PER_KIND_MAX, Facts

RESTORE_QUORUM = "restore the quorum first. Until then, this entry may be out of date"

_Rule = Callable[[Facts], Iterable[Problem]]

_LIVE_RULES: tuple[_Rule, ...] = (
    quorum.no_quorum,
    quorum.risks,
    quorum.unreachable_relays,
    nodes.unreachable,
    nodes.not_ready,
    nodes.clock_skew,
    certificates.expiring,
    credentials.browser_certificates,
    hosts.internal_errors,
    log_disks.slow_disks,
    stalls.stalled_daemons,
    hosts.failed_checks,
)
"""The rules whose findings and remedies hold without quorum."""
_STATE_RULES: tuple[_Rule, ...] = (
    divergence.diverged_states,
    policies.unusable,
    nodes.not_joined,
    nodes.unhealthy,
    nodes.unstable,
    links.down,
    links.lossy,
    links.dropping_large_packets,
    nodes.low_disks,
    nodes.low_memory,
    cpu_baseline.nodes_below,
    outdated_qemu.outdated_guests,
    maintenance.locked,
    nodes.cordoned,
    restore_pause.paused,
    networks.unavailable,
    networks.unequal_mtus,
    devices.unavailable,
    network_paths.dead_paths,
    guests.disconnected_nics,
    guests.crash_loops,
    guests.violated_placements,
    hosts.unverified_bmcs,
    hosts.duplicate_uuids,
    credentials.expiring_tokens,
    credentials.certificates_of_replaced_ca,
    storage.pools,
    storage.damaged_images,
    storage.taken_catalog_names,
    storage.old_disks,
    storage.failed_volume_moves,
    vms.ha_disarmed,
    vms.all_vms,
    lost_disks.lost_volumes,
    live_copies.stalled,
    strays.misplaced_guests,
    strays.orphaned_disks,
    duplicate_addresses.shared_addresses,
    isolation.unisolated_vms,
    deletions.refused,
    operations.waiting_migrations,
    operations.recent_failures,
    notifications.failing_targets,
    backups.unusable_keys,
    backup_stores.unavailable,
    backup_stores.taken_over,
    backup_stores.low_space,
    backup_stores.future_dates,
    backup_stores.damaged_packs,
    backups.damaged,
    backups.failing_schedules,
    backups.failing_hidden_schedules,
    backup_coverage.empty_schedules,
    backup_coverage.missed_drills,
    offsite.failing_copies,
    backup_operations.failed_drills,
    backup_operations.recent_failures,
)
_TENANT_RULES = frozenset[_Rule](
    {
        quorum.no_quorum,
        nodes.unreachable,
        restore_pause.paused,
        networks.unavailable,
        network_paths.dead_paths,
        guests.disconnected_nics,
        devices.unavailable,
        guests.crash_loops,
        guests.violated_placements,
        isolation.unisolated_vms,
        storage.pools,
        storage.damaged_images,
        storage.taken_catalog_names,
        storage.old_disks,
        storage.failed_volume_moves,
        vms.ha_disarmed,
        vms.all_vms,
        lost_disks.lost_volumes,
        live_copies.stalled,
        operations.waiting_migrations,
        operations.recent_failures,
        backups.failing_schedules,
        backups.failing_hidden_schedules,
        backup_coverage.empty_schedules,
        backup_coverage.missed_drills,
        backup_operations.failed_drills,
        backup_operations.recent_failures,
    }
)
"""The rules that run for a tenant. Each of them reveals only what the tenant can list anyway."""

_SEVERITY_ORDER = {severity: position for position, severity in enumerate(Severity)}
_KIND_ORDER = {kind.value: position for position, kind in enumerate(ProblemKind)}


def find_problems(facts: Facts) -> list[Problem]:
    """Return all problems, ordered by severity, kind and subject."""
    problems = list(_apply(_LIVE_RULES, facts))
    if facts.has_quorum:
        problems += _apply(_STATE_RULES, facts)
    else:
        # The state has stopped changing. At the current time, every replica would seem to lag.
        last_known = dataclasses.replace(facts, now_ms=facts.state.clock_ms)
        remedy = facts.privileged(RESTORE_QUORUM)
        problems += (replace(found, remedy=remedy) for found in _apply(_STATE_RULES, last_known))
    return sorted(
        problems,
        key=lambda found: (_SEVERITY_ORDER[found.severity], _KIND_ORDER[found.kind], found.subject),
    )


def truncate(problems: Iterable[Problem]) -> tuple[tuple[Problem, ...], dict[str, int]]:
    """Return the first `PER_KIND_MAX` problems of each kind, and the number omitted by kind."""
    kept, counts = [], Counter[str]()
    for problem in problems:
        counts[problem.kind] += 1
        if counts[problem.kind] <= PER_KIND_MAX:
            kept.append(problem)
    omitted = {kind: count - PER_KIND_MAX for kind, count in counts.items() if count > PER_KIND_MAX}
    return tuple(kept), omitted


def _apply(rules: Iterable[_Rule], facts: Facts) -> Iterator[Problem]:
    for rule in rules:
        if facts.tenants is None or rule in _TENANT_RULES:
            yield from rule(facts)
