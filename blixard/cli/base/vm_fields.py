"""Defines the options for a VM's fields. Most are derived from `blixard.model.vm_fields`."""

from __future__ import annotations

import re
from collections.abc import Mapping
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
from blixard.model.hardware import DiskBus, NicModel
from blixard.model.placement import PlacementSpec
from blixard.model.syntax.disk_options import VOLUME_KEYS, VOLUME_METAVAR
from blixard.model.syntax.parse import name_list
from blixard.model.syntax.sizes import format_mib
from blixard.model.syntax.validate import vm_spec
from blixard.model.vm import VmSpec
from blixard.model.vm_fields import (
    BY_NAME,
    CITED_BY_NAME,
    SETTINGS,
    Change,
    Field,
    FieldType,
    Group,
    Kind,
)

_EXAMPLES = {
    "memory_mib": "--memory 2GiB",
    "disk_mib": "--disk 20GiB",
    "disk_limit_mib_per_second": "--disk-rate-limit 100MiB",
    "network_limit_mbit_per_second": "--network-rate-limit 100mbit",
}
_CHANGE_NOTES = {Change.REBOOT: "Changes take effect at the next start."}

_FLAGS = {field.name: f"--{field.flag_name}" for field in CITED_BY_NAME}
"""Maps each API field name that appears in a field's description to its command-line option."""
_FIELD_NAME = re.compile(rf"(?<![\w-])(?:{'|'.join(_FLAGS)})\b")
_KIND_ARGUMENTS: dict[Kind, dict[str, Any]] = {
    Kind.PLAIN: {},
    Kind.SIZE: {"metavar": "SIZE", "parser": size_mib},
    Kind.DURATION: {"metavar": "TIME", "parser": seconds},
    Kind.SECONDS: {"metavar": "TIME", "parser": seconds},
    Kind.BYTE_RATE: {"metavar": "SIZE", "parser": mib_per_second},
    Kind.BIT_RATE: {"metavar": "RATE", "parser": mbit_per_second},
    Kind.DOCUMENT: {"metavar": "FILE", "parser": text_file},
    Kind.NOTES: {},
    Kind.IP_ADDRESS: {"metavar": "ADDRESS"},
    Kind.HOSTNAME: {"metavar": "NAME"},
    Kind.IMAGE: {"metavar": "IMAGE", "autocompletion": image_references},
    Kind.POOL: {"metavar": "POOL", "autocompletion": pool_names},
    Kind.SECURITY_GROUP: {"metavar": "GROUP"},
    Kind.BOOT_DEVICE: {"metavar": "DEVICE"},
    Kind.DEVICE_CLASS: {"metavar": "CLASS"},
}
_METAVARS = {
    FieldType.STRING: "TEXT",
    FieldType.INTEGER: "N",
    FieldType.NUMBER: "N",
    FieldType.NAME_LIST: "NAME",
}
_BY_PARAMETER = {field.flag_name.replace("-", "_"): field for field in SETTINGS}
_OTHER_FLAGS = {
    Group.IDENTITY: "--name --label --labels --add-label --remove-label --no-labels --tenant "
    "--backups-from --if-tenant",
    Group.CPU_AND_MEMORY: "--platform",
    Group.STORAGE: "--volume --add-volume --remove-volume --no-volumes --snapshot",
    Group.NETWORK: "--nic --no-nics --no-network-config --network",
    Group.FIRST_BOOT: "--user --ssh-key --password --packages --first-boot-only",
    Group.PLACEMENT: "--node --home --apart --together --prefer-apart --prefer-together "
    "--node-label --anywhere",
    Group.REPLICATION: "--copies --copy-every --data-lost",
    Group.HA: "--allow-unprotected",
    Group.START: "--start",
}
OPTION_GROUPS = {
    f"{group} options": _OTHER_FLAGS.get(group, "")
    + "".join(f" --{field.flag_name}" for field in SETTINGS if field.group is group)
    for group in Group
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


def _option(name: str) -> Any:
    field = BY_NAME[name]
    flags, help_text = f"--{field.flag_name}", field_help(name)
    arguments: dict[str, Any] = {
        "metavar": _METAVARS.get(field.type),
        **_KIND_ARGUMENTS[field.kind],
    }
    if field.type is FieldType.BOOLEAN:
        flags += f"/--no-{field.flag_name}"
    if field.type is FieldType.NAME_LIST:
        help_text += f" Repeat the option for each {arguments['metavar'].lower()}; '' for none."
    if field.kind is Kind.DOCUMENT and field.secret:
        help_text += " Use - to read standard input."
    return typer.Option(flags, help=help_text, show_default=False, **arguments)


def _annotation(field: Field) -> object:
    value_type: Any = list[str] if field.type is FieldType.NAME_LIST else type(field.empty)
    return Annotated[value_type | None, _option(field.name)]


CREATE_OPTIONS = {name: _annotation(field) for name, field in _BY_PARAMETER.items()}
"""The option of each setting, as `extra_options` of a command."""
UPDATE_OPTIONS = {
    name: option
    for name, option in CREATE_OPTIONS.items()
    if _BY_PARAMETER[name].change is not Change.NEVER
}


def setting_values(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the arguments for CREATE_OPTIONS or UPDATE_OPTIONS to fields of VmSpec."""
    return {
        _BY_PARAMETER[name].name: _names(value) if isinstance(value, list) else value
        for name, value in arguments.items()
    }


def _names(texts: list[str]) -> tuple[str, ...]:
    return tuple(name for text in texts for name in name_list(text) if name)


# For commands that read a setting themselves, or accept only a few settings.
ImageName = Annotated[str | None, _option("image")]
Vcpus = Annotated[int | None, _option("vcpus")]
Memory = Annotated[int | None, _option("memory_mib")]
Disk = Annotated[int | None, _option("disk_mib")]
Description = Annotated[str | None, _option("description")]
Hostname = Annotated[str | None, _option("hostname")]
UserData = Annotated[str | None, _option("user_data")]
NetworkConfig = Annotated[str | None, _option("network_config")]
DnsServers = Annotated[list[str] | None, _option("dns_servers")]
PoolOption = Annotated[str | None, _option("pool")]
Bus = Annotated[DiskBus | None, _option("disk_bus")]
Model = Annotated[NicModel | None, _option("nic_model")]
AllowDuplicateAddresses = Annotated[bool | None, _option("allow_duplicate_addresses")]
Tpm = Annotated[bool | None, _option("tpm")]

Labels = Annotated[
    list[str] | None,
    typer.Option("--label", metavar="KEY=VALUE", help=f"{field_help('labels')} Repeatable."),
]
Volumes = Annotated[
    list[str] | None,
    typer.Option(
        "--volume",
        metavar=VOLUME_METAVAR,
        help=f"{field_help('disks')} Keys: {VOLUME_KEYS}. Repeatable. "
        "Example: --volume data,size=10GiB.",
        autocompletion=volume_names,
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


def explicit_default_fields(spec: VmSpec, mask: tuple[str, ...]) -> tuple[str, ...]:
    """Return the fields in `mask` that the user explicitly set to their default value.

    The daemon cannot tell such a field from an omitted one, so it would replace the value with a
    preset, or with the default for new VMs or of the tenant's quota. To prevent that, the request
    that creates the VM lists these fields.
    """
    return tuple(name for name in mask if getattr(spec, name) == BY_NAME[name].empty)
