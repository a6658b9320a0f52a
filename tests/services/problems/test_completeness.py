"""What an alert or ``blixard doctor`` knows is also a problem, and so causes a notification."""

from __future__ import annotations

import re
from pathlib import Path

from blixard.model.problem import HOST_CHECKS, ProblemKind

ROOT = Path(__file__).parents[3]
DOCTOR = ROOT / "blixard/cli/doctor"

ALERTS = {
    "BlixardBackupDamaged": "backup_damaged",
    "BlixardBackupOverdue": "backup_failing",
    "BlixardBmcNotVerified": "bmc_unverified",
    "BlixardCertificateEnds": "certificate_expiring browser_certificate_at_risk",
    "BlixardClockOff": "clock_skew",
    "BlixardCopyTooOld": "replication_lagging",
    "BlixardDefect": "internal_error",
    "BlixardGuestsCrashRepeatedly": "vm_crash_loop",
    "BlixardHaDisarmed": "ha_disarmed",
    "BlixardHaGuestsFrozen": "no_quorum ha_vm_down",
    "BlixardHaVmUnprotected": "ha_vm_unprotected",
    "BlixardHaVmWaiting": "ha_vm_down",
    "BlixardHaWouldNotSurvive": "quorum_at_risk ha_vm_unprotected",
    "BlixardImageDamaged": "image_damaged",
    "BlixardLogDiskSlow": "log_disk_slow",
    "BlixardMigrationOverdue": "migration_waiting",
    "BlixardMoveFailed": "operation_failed",
    "BlixardNoLeader": "no_quorum",
    "BlixardNodeDown": "node_unreachable",
    "BlixardOffsiteCopyOverdue": "offsite_copy_failing",
    "BlixardReplicaDamageFound": "replica_damaged",
    "BlixardRestoreDrillFailed": "drill_failed",
    "BlixardScheduledVmMissing": "backup_failing",
    "BlixardSplitBrain": "split_brain",
    "BlixardStoreNearlyFull": "node_disk_low",
    "BlixardVmDamaged": "vm_disk_damaged replica_damaged",
    "BlixardVmFailed": "vm_down ha_vm_down",
    "BlixardWitnessUnreachable": "node_unreachable",
}
"""The kinds of each alert. Users route alerts by these names, so no name may change."""

CHECKS = {
    "backup_stores": "backup_store_unavailable backup_store_space_low backup_store_damaged",
    "certificate": "certificate_expiring",
    "clock_skew": "clock_skew",
    "daemon": "node_unreachable node_not_ready",
    "guard": "ha_vm_unprotected",
    "libvirt": "node_unhealthy",
    "networks": "network_unavailable",
    "paths": "quorum_at_risk node_unreachable",
    "relays": "relay_unreachable certificate_expiring",
    "storage": "node_disk_low",
    "time_sync": "clock_skew",
    "web_ui": "browser_certificate_at_risk",
}
"""The kinds that report the condition of each function ``check_NAME``, or its effect."""
PERIODIC_CHECKS = {
    "autostart": "autostart libvirt-guests",
    "guard": "watchdog",
    "guest_exit": "guest-exit",
    "guest_logs": "guest-logs",
    "hook": "hook",
    "iommu": "iommu",
    "kvm_device": "kvm-device",
    "native_tls": "migration",
    "networks": "stp",
    "qemu": "qemu qemu-img",
    "scratch_space": "scratch",
    "sockets": "socket",
    "virtual_functions": "sr-iov",
    "web_ui": "oidc",
}
"""The findings of each function that the daemon lists as ``host_check_failed``."""
ONLY_IN_DOCTOR = {
    "explains why a daemon does not start": "python config ports",
    "concerns the user who runs doctor": "group",
    "concerns an optional feature, whose use fails with an error": "uefi tpm",
    "boots a test guest": "kvm accelerator",
    "reads QEMU's file descriptors, which the daemon's unit forbids": "disk_cache",
    "describes a supported setup": "confinement direct_io",
    "shows the list of problems": "problems",
}


def words(table: dict[str, str]) -> set[str]:
    return {word for text in table.values() for word in text.split()}


def test_each_alert_has_a_kind() -> None:
    alerts = re.findall(r"- alert: (\w+)", (ROOT / "docs/examples/alerts.yml").read_text())
    assert set(alerts) == {*ALERTS, "BlixardProblem"}
    assert words(ALERTS) <= set(ProblemKind)


def test_each_check_of_doctor_has_a_kind_or_a_reason_to_have_none() -> None:
    checks = re.findall(r"(?m)^ +check_(\w+),$", (DOCTOR / "checks.py").read_text())
    assert set(checks) == {*CHECKS, *PERIODIC_CHECKS, *words(ONLY_IN_DOCTOR)}
    assert words(CHECKS) <= set(ProblemKind)


def test_the_periodic_checks_exist_and_are_in_the_manual() -> None:
    assert words(PERIODIC_CHECKS) == set(HOST_CHECKS)
    source = "".join(path.read_text() for path in DOCTOR.glob("*.py"))
    manual = (ROOT / "docs/operations/problems.md").read_text()
    for name in HOST_CHECKS:
        assert f'"{name}"' in source and f"`{name}`" in manual, name
