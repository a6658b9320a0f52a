"""Checks that the daemon uses KVM if KVM works."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level


def check_accelerator(facts: Facts) -> Iterator[Finding]:
    """Warn if the daemon emulates guests although KVM works.

    The daemon chooses its accelerator once, at startup, and KVM may have been unavailable then.
    """
    used = facts.daemon.accelerator
    if not used or facts.requirements.backend != "libvirt":
        return
    if used == "tcg" and facts.kvm.runs_guest:
        yield Finding(
            check="accelerator",
            level=Level.WARN,
            message="KVM works, but blixardd emulates its guests",
            remedy=f"rm -f {facts.storage.path}/accelerator; systemctl restart blixardd; "
            "then restart the VMs",
        )
    else:
        yield Finding(check="accelerator", level=Level.OK, message=f"blixardd uses {used}")
