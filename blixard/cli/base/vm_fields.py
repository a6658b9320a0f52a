"""Defines the options for a VM's fields, with help texts from `blixard.model.vm_fields`."""

from __future__ import annotations

import re
from typing import Annotated, Any

import typer
from msgspec.structs import replace

from blixard.cli.base.completion import image_references, pool_names, volume_names
from blixard.cli.base.values import (
    mapping,
    mbit_per_second,
    mib_per_second,
    seconds,
    size_mib,
    text_file,
)
from blixard.model.ha import HaMode, OnCrash
from blixard.model.image import ImageStreaming
from blixard.model.placement import PlacementSpec
from blixard.model.syntax.sizes import format_mib
from blixard.model.syntax.validate import vm_spec
from blixard.model.vm import Autostart, Firmware, Graphics, VmSpec
from blixard.model.vm_fields import BY_NAME, Change, FieldType

_EXAMPLES = {
    "memory_mib": "--memory 2GiB",
    "disk_mib": "--disk 20GiB",
    "disk_limit_mib_per_second": "--disk-rate-limit 100MiB",
    "network_limit_mbit_per_second": "--network-rate-limit 100mbit",
}
_CHANGE_NOTES = {Change.REBOOT: "Changes take effect at the next start."}

_FLAGS = {
    "autostart_order": "--autostart-order",
    "max_memory_mib": "--max-memory",
    "max_vcpus": "--max-vcpus",
    "memory_mib": "--memory",
    "vcpus": "--vcpus",
}
"""Maps each API field name that appears in a field's description to its command-line option."""
_FIELD_NAME = re.compile(rf"(?<![\w-])(?:{'|'.join(_FLAGS)})\b")
OPTION_GROUPS = {
    "Identity options": "--name --description --label --labels --no-labels --tenant",
    "CPU and memory options": "--vcpus --memory --max-vcpus --max-memory --platform",
    "Storage options": "--image --image-streaming --pool --disk --volume --no-volumes --cdrom "
    "--snapshot",
    "Network options": "--nic --no-nics --network --security-group",
    "I/O limit options": "--disk-rate-limit --disk-iops-limit --network-rate-limit",
    "First boot (cloud-init) options": "--hostname --ssh-key --password --packages --user-data "
    "--network-config",
    "Hardware options": "--firmware --graphics --os --disk-bus --nic-model --clock --tpm "
    "--secure-boot --hyperv --drivers",
    "Placement options": "--node --home --apart --together --prefer-apart --prefer-together "
    "--node-label --anywhere",
    "Replication and backup options": "--copies --copy-every --quiesce-replicas --quiesce-backups",
    "High availability options": "--ha --max-loss --on-crash",
    "Start options": "--start --autostart --autostart-order --autostart-delay",
}
"""The headings of the help, for the commands that create or change a VM."""


def field_help(name: str) -> str:
    """Return a field's help text: its description, its default, and when a change takes effect."""
    field = BY_NAME[name]
    parts = [field.help]
    if field.default_text:
        parts.append(f"Default in vm create: {field.default_text}.")
    elif field.default not in {None, ""} and field.type is not FieldType.BOOLEAN:
        size = field.unit == "MiB" and isinstance(field.default, int)
        shown = format_mib(int(field.default or 0)) if size else field.default
        parts.append(f"Default in vm create: {shown}.")
    if field.change in _CHANGE_NOTES:
        when = _CHANGE_NOTES[field.change]
        parts.append(f"Other {when[0].lower()}{when[1:]}" if field.redefines else when)
    if name in _EXAMPLES:
        parts.append(f"Example: {_EXAMPLES[name]}.")
    return _FIELD_NAME.sub(lambda match: _FLAGS[match[0]], " ".join(parts))


def _size_option(name: str) -> Any:
    return typer.Option(parser=size_mib, metavar="SIZE", help=field_help(name))


ImageName = Annotated[
    str,
    typer.Option(
        "--image",
        metavar="IMAGE",
        help=field_help("image"),
        autocompletion=image_references,
    ),
]
Vcpus = Annotated[int | None, typer.Option("--vcpus", metavar="N", help=field_help("vcpus"))]
Memory = Annotated[int | None, _size_option("memory_mib")]
Disk = Annotated[int | None, _size_option("disk_mib")]
Description = Annotated[
    str | None, typer.Option("--description", metavar="TEXT", help=field_help("description"))
]
Labels = Annotated[
    list[str] | None,
    typer.Option("--label", metavar="KEY=VALUE", help=f"{field_help('labels')} Repeatable."),
]
Hostname = Annotated[
    str | None, typer.Option("--hostname", metavar="NAME", help=field_help("hostname"))
]
UserData = Annotated[
    str | None,
    typer.Option(
        "--user-data",
        parser=text_file,
        metavar="FILE",
        help=f"{field_help('user_data')} Use - to read standard input.",
    ),
]
NetworkConfig = Annotated[
    str | None,
    typer.Option(
        "--network-config", parser=text_file, metavar="FILE", help=field_help("network_config")
    ),
]
Volumes = Annotated[
    list[str] | None,
    typer.Option(
        "--volume",
        metavar="NAME[,size=SIZE][,read-only]",
        help=f"{field_help('disks')} Repeatable. Example: --volume data,size=10GiB.",
        autocompletion=volume_names,
    ),
]
Cdrom = Annotated[
    str | None,
    typer.Option(
        "--cdrom", metavar="IMAGE", help=field_help("cdrom"), autocompletion=image_references
    ),
]


BootFirmware = Annotated[
    Firmware | None, typer.Option("--firmware", help=field_help("firmware"), show_default=False)
]
GraphicsOption = Annotated[
    Graphics | None, typer.Option("--graphics", help=field_help("graphics"), show_default=False)
]
MaxVcpus = Annotated[
    int | None, typer.Option("--max-vcpus", metavar="N", help=field_help("max_vcpus"))
]
MaxMemory = Annotated[
    int | None,
    typer.Option(
        "--max-memory", parser=size_mib, metavar="SIZE", help=field_help("max_memory_mib")
    ),
]
AutostartOption = Annotated[
    Autostart | None, typer.Option("--autostart", help=field_help("autostart"), show_default=False)
]
StartOrder = Annotated[
    int | None,
    typer.Option("--autostart-order", metavar="N", help=field_help("autostart_order")),
]
StartDelay = Annotated[
    int | None,
    typer.Option(
        "--autostart-delay",
        parser=seconds,
        metavar="TIME",
        help=field_help("autostart_delay_seconds"),
    ),
]
Ha = Annotated[HaMode | None, typer.Option("--ha", help=field_help("ha"), show_default=False)]
MaxLoss = Annotated[
    int | None,
    typer.Option("--max-loss", parser=seconds, metavar="TIME", help=field_help("max_loss_seconds")),
]
OnCrashOption = Annotated[
    OnCrash | None, typer.Option("--on-crash", help=field_help("on_crash"), show_default=False)
]
PoolOption = Annotated[
    str | None,
    typer.Option("--pool", metavar="POOL", help=field_help("pool"), autocompletion=pool_names),
]
ImageStreamingOption = Annotated[
    ImageStreaming | None,
    typer.Option("--image-streaming", help=field_help("image_streaming"), show_default=False),
]
DiskRateLimit = Annotated[
    int | None,
    typer.Option(
        "--disk-rate-limit",
        parser=mib_per_second,
        metavar="SIZE",
        help=field_help("disk_limit_mib_per_second"),
    ),
]
DiskIopsLimit = Annotated[
    int | None, typer.Option("--disk-iops-limit", metavar="N", help=field_help("disk_limit_iops"))
]
NetworkRateLimit = Annotated[
    int | None,
    typer.Option(
        "--network-rate-limit",
        parser=mbit_per_second,
        metavar="RATE",
        help=field_help("network_limit_mbit_per_second"),
    ),
]


SecurityGroups = Annotated[
    list[str] | None,
    typer.Option(
        "--security-group",
        metavar="GROUP",
        help=f"{field_help('security_groups')} Repeat the option for each group; '' for none.",
    ),
]
Apart = Annotated[
    list[str] | None,
    typer.Option(
        "--apart",
        metavar="GROUP",
        help="Anti-affinity: never share a node with another VM in this group. Repeatable.",
    ),
]
Together = Annotated[
    list[str] | None,
    typer.Option(
        "--together",
        metavar="GROUP",
        help="Affinity: always share a node with the other VMs in this group. Repeatable.",
    ),
]
PreferApart = Annotated[
    list[str] | None,
    typer.Option(
        "--prefer-apart",
        metavar="GROUP",
        help="Like --apart, but as a preference instead of a rule. Repeatable.",
    ),
]
PreferTogether = Annotated[
    list[str] | None,
    typer.Option(
        "--prefer-together",
        metavar="GROUP",
        help="Like --together, but as a preference instead of a rule. Repeatable.",
    ),
]
NodeLabels = Annotated[
    list[str] | None,
    typer.Option(
        "--node-label",
        metavar="KEY=VALUE",
        help="Run only on nodes that have this label. Repeatable.",
    ),
]


def placement(
    apart: list[str] | None,
    together: list[str] | None,
    prefer_apart: list[str] | None,
    prefer_together: list[str] | None,
    node_label: list[str] | None,
    *,
    current: PlacementSpec | None = None,
) -> PlacementSpec | None:
    """Return the placement constraints from the options, or None if no option is given.

    Constraints that are not given are taken from `current`.
    """
    given: dict[str, Any] = {
        "apart": apart,
        "together": together,
        "prefer_apart": prefer_apart,
        "prefer_together": prefer_together,
    }
    changes: dict[str, Any] = {name: tuple(groups) for name, groups in given.items() if groups}
    if node_label:
        changes["node_labels"] = mapping(node_label, "--node-label")
    return replace(current or PlacementSpec(), **changes) if changes else None


def spec_from_options(**given: Any) -> tuple[VmSpec, tuple[str, ...]]:
    """Return a spec built from the arguments that are not None, and an update mask.

    The mask lists the names of those arguments, except ``name``.

    :raises BlixardError: INVALID_ARGUMENT for the first invalid field.
    """
    fields = {name: value for name, value in given.items() if value is not None}
    spec = VmSpec(**fields)
    vm_spec(spec, frozenset(fields))
    return spec, tuple(name for name in fields if name != "name")
