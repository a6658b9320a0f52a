"""Reports damage that the cluster has found in the disks and replicas of its VMs."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level


def check_vm_damage(facts: Facts) -> Iterator[Finding]:
    """Warn about each damaged VM and replica. These are only warnings: the node still works."""
    for vm in facts.daemon.vms:
        name, protection = vm.spec.name, vm.status.protection
        if vm.status.disk_damage:
            has_replica = protection is not None and bool(protection.taken_at_ms)
            yield Finding(
                check="disks",
                level=Level.WARN,
                message=f"VM {name} on {vm.node}: {vm.status.disk_damage}",
                remedy=f"blixard vm recover {name}"
                if has_replica
                else f"blixard vm backup restore {name} --replace",
            )
        for replica in () if protection is None else protection.copies:
            if replica.damaged:
                yield Finding(
                    check="replicas",
                    level=Level.WARN,
                    message=f"VM {name} on {replica.node}: {replica.message}",
                    remedy=f"check the storage of {replica.node}; {vm.node} sends a new replica",
                )
