"""Decides whether an imported guest gets a cloud-init seed, and explains the result.

See docs/design/restores.md#imported-guests.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from blixard.foreign_vms.machine import Machine
from blixard.model.vm import CloudInitSeed, VmSpec

FIRST_BOOT_EFFECTS = (
    "cloud-init repeats the first boot, which replaces the guest's network settings, host name and "
    "SSH host keys, and can lock the default user's password"
)
DISABLE_CLOUD_INIT = "create /etc/cloud/cloud-init.disabled in the guest first"
_SEED_FIELDS = ("hostname", "user_data", "network_config", "dns_servers")


def implied_settings(overrides: Mapping[str, object]) -> dict[str, CloudInitSeed]:
    """Return the setting without which the caller's cloud-init data would not reach the guest."""
    needs_seed = any(map(overrides.get, _SEED_FIELDS))
    return {"cloud_init_seed": CloudInitSeed.ALWAYS} if needs_seed else {}


def differences(machine: Machine, spec: VmSpec) -> Iterator[str]:
    """Yield what cloud-init will do in the imported guest."""
    if spec.has_seed(has_user_data=bool(spec.user_data)):
        yield (
            f"the VM gets a new cloud-init seed, so an installed {FIRST_BOOT_EFFECTS}: to prevent "
            f"that, {DISABLE_CLOUD_INIT}, or import without cloud-init settings"
        )
    elif machine.cloud_init_drive:
        yield (
            f"the cloud-init drive {machine.cloud_init_drive} is not imported, so cloud-init stays "
            "off, and the guest keeps its addresses, SSH host keys and passwords: if the guest's "
            f"datasource_list has only one entry besides None, {DISABLE_CLOUD_INIT}"
        )
