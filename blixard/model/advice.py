"""Words the commands that problems and errors advise.

An advised command never contains an option that confirms a risk, because a pasted command would
then confirm what nobody has read. The option follows the command, together with its condition.
"""

from __future__ import annotations

from enum import Enum


class Confirmation(Enum):
    """An option that an advised command needs, and what the operator confirms with it."""

    HOST_IS_OFF = "--host-is-off only if the host is powered off"
    OVERRIDE = "--force to accept what the refusal names"
    POWER_OFF = "--force to power the guest off, which loses its unwritten data"
    DISCARD_REPLICAS = "--data-lost to delete the replicas"
    ABANDON_VMS = "--data-lost to give up the VMs that have no other copy"


def advise(command: str, *confirmations: Confirmation | None) -> str:
    """Return a quoted ``blixard`` command, followed by the options that the operator must add."""
    options = ", and ".join(each.value for each in confirmations if each)
    return f"'blixard {command}'" + (f" (add {options})" if options else "")
