"""Finds the backup stores that are unavailable or nearly full, or whose disks lose data. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.requests.problem import StoreCondition
from blixard.model.syntax.sizes import format_bytes
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names, join_reasons
from blixard.state.liveness import unreachable_since


def unavailable(facts: Facts) -> Iterator[Problem]:
    """Report each store that a reachable node cannot read."""
    for store, errors in _findings(facts, lambda condition: condition.error).items():
        yield Problem(
            kind=ProblemKind.BACKUP_STORE_UNAVAILABLE,
            subject=f"store/{store}",
            summary=f"store {store} is unavailable on {join_names(errors)}",
            detail=join_reasons(errors),
            remedy="mount the store, or initialize a new store. Then check "
            f"'blixard vm backup stores --node {min(errors)}'",
        )


def taken_over(facts: Facts) -> Iterator[Problem]:
    """Report each store that a newer incarnation of this cluster has claimed."""
    for store, newer in _findings(facts, lambda found: str(found.newer_incarnation or "")).items():
        node = min(newer)
        yield Problem(
            kind=ProblemKind.BACKUP_STORE_TAKEN_OVER,
            subject=f"store/{store}",
            severity=Severity.CRITICAL,
            summary=f"store {store} is read-only: this cluster was recovered on other hosts",
            detail=f"the newer incarnation {newer[node]} uses the store, and may run the same VMs",
            remedy="if the recovered site is in use, shut the hosts of this site down. Only if the "
            "recovered site and its backups are no longer needed, run "
            f"'blixard vm backup init {store} --take-over --node {node}'",
        )


def low_space(facts: Facts) -> Iterator[Problem]:
    """Report each store whose file system is nearly full."""

    def describe(store: StoreCondition) -> str:
        free = f"{format_bytes(store.free_bytes)} of {format_bytes(store.size_bytes)} free"
        return free if store.is_low else ""

    for store, free in _findings(facts, describe).items():
        yield Problem(
            kind=ProblemKind.BACKUP_STORE_SPACE_LOW,
            subject=f"store/{store}",
            summary=f"store {store} is nearly full",
            detail=join_reasons(free),
            remedy="enlarge the file system, or keep fewer of the backups in "
            f"'blixard vm backup list --store {store} --node {min(free)}'",
        )


def future_dates(facts: Facts) -> Iterator[Problem]:
    """Report each store with backups that are dated in the future."""
    for store, counts in _findings(facts, lambda found: str(found.future_backups or "")).items():
        node = min(counts)
        yield Problem(
            kind=ProblemKind.BACKUP_DATED_IN_FUTURE,
            subject=f"store/{store}",
            summary=f"store {store} has backups that are dated in the future: {counts[node]}",
            detail="retention keeps such a backup until its date",
            remedy=f"check the clock of {node}. If it is right, find those backups with "
            f"'blixard vm backup list --store {store} --node {node}', back up their VMs again, "
            "and then delete the misdated backups",
        )


def damaged_packs(facts: Facts) -> Iterator[Problem]:
    """Report each store with damage that affects no backup."""
    observations = sorted(facts.observations.items())
    finders = {store: node for node, found in observations for store in found.damaged_stores}
    for store, node in finders.items():
        if not any(store in found.damaged_backups for _, found in observations):
            yield Problem(
                kind=ProblemKind.BACKUP_STORE_DAMAGED,
                subject=f"store/{store}",
                summary=f"store {store} has damaged pack files",
                detail="no backup is known to be affected",
                remedy="check the disks of the store, then run "
                f"'blixard vm backup prune --store {store} --node {node}'",
            )


def _findings(facts: Facts, describe: Callable[[StoreCondition], str]) -> dict[str, dict[str, str]]:
    """Return the descriptions that are not empty, by store and reachable node."""
    findings: dict[str, dict[str, str]] = defaultdict(dict)
    for node, observed in facts.observations.items():
        for store in () if unreachable_since(facts.state, node) else observed.stores:
            if description := describe(store):
                findings[store.name][node] = description
    return findings
