"""Defines the options for a VM's virtual hardware, and formats their values."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Any

import typer

from blixard.cli.base.completion import image_references
from blixard.cli.base.vm_fields import field_help
from blixard.model.hardware import DiskBus, GuestClock, GuestOs, NicModel
from blixard.model.vm import VmSpec

_DEFAULT_SPEC = VmSpec()


def _option(flags: str, field: str) -> Any:
    return typer.Option(flags, help=field_help(field), show_default=False)


Os = Annotated[GuestOs | None, _option("--os", "os")]
Bus = Annotated[DiskBus | None, _option("--disk-bus", "disk_bus")]
Model = Annotated[NicModel | None, _option("--nic-model", "nic_model")]
Clock = Annotated[GuestClock | None, _option("--clock", "clock")]
Tpm = Annotated[bool | None, _option("--tpm/--no-tpm", "tpm")]
SecureBoot = Annotated[bool | None, _option("--secure-boot/--no-secure-boot", "secure_boot")]
Hyperv = Annotated[bool | None, _option("--hyperv/--no-hyperv", "hyperv")]
Drivers = Annotated[
    str | None,
    typer.Option(
        "--drivers", metavar="IMAGE", help=field_help("drivers"), autocompletion=image_references
    ),
]


def explicit_default_fields(spec: VmSpec, mask: tuple[str, ...]) -> tuple[str, ...]:
    """Return the fields in `mask` that the user explicitly set to their default value.

    The daemon cannot tell such a field from an omitted one, so it would replace the value with the
    preset for the guest OS. To prevent that, the request that creates the VM lists these fields.
    """
    if spec.os is GuestOs.OTHER and not spec.secure_boot:
        return ()
    return tuple(name for name in mask if getattr(spec, name) == getattr(_DEFAULT_SPEC, name))


def details(spec: VmSpec) -> Iterator[tuple[str, str]]:
    """Yield the hardware settings that differ from the defaults."""
    for name in ("os", "disk_bus", "nic_model", "clock", "tpm", "secure_boot", "hyperv", "drivers"):
        value = getattr(spec, name)
        if value != getattr(_DEFAULT_SPEC, name):
            yield name.replace("_", " "), "yes" if value is True else str(value)
