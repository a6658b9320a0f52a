"""``blixard security-group``: manages security groups."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Annotated, Any

import typer
from msgspec import UNSET

from blixard.cli.base.options import command
from blixard.cli.base.ownership import IfTenant
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.model.errors import invalid
from blixard.model.security_group import (
    SecurityGroup,
    SecurityGroupEntries,
    SecurityGroupSpec,
    SecurityRule,
)
from blixard.model.syntax import parse

_NOTATION = "protocol=NAME|NUMBER,ports=PORT[-PORT][,...],address=SUBNET,label=KEY=VALUE,group=NAME"
_FURTHER_PORTS = re.compile(r"(?:^|,)\s*ports\s*=[^,]*((?:,[^,=]+)+)(?=,|$)")
_QUOTED_DESCRIPTION = re.compile(r'(?:^|,)\s*description\s*=\s*("(?:[^"\\]|\\.)*")\s*(?=,|$)')

Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the security group.")]
Description = Annotated[
    str | None, typer.Option("--description", metavar="TEXT", help="Describe the group.")
]
Ingress = Annotated[
    list[str] | None,
    typer.Option(
        "--ingress",
        metavar="RULE",
        help="Allow incoming connections. A rule has one or more of protocol=, ports=, address=, "
        "label= and group=, and optionally description=, separated by commas. Repeat the option "
        "for each rule; '' for no rules.",
    ),
]
Egress = Annotated[
    list[str] | None,
    typer.Option(
        "--egress",
        metavar="RULE",
        help="Allow only these outgoing connections. Repeat the option for each rule; '' for no "
        "rules, which restricts nothing.",
    ),
]
AllowedAddresses = Annotated[
    list[str] | None,
    typer.Option(
        "--allowed-address",
        metavar="ADDRESS",
        help="Let the group's VMs also use this IPv4 address or subnet, such as a floating "
        "address. Repeat the option for each address; '' for none.",
    ),
]


@command("security-group create")
async def create(
    session: Session,
    name: Name,
    ingress: Ingress = None,
    egress: Egress = None,
    allowed_address: AllowedAddresses = None,
    description: Description = None,
    tenant: Annotated[
        str, typer.Option("--tenant", metavar="TENANT", help="Create the group for this tenant.")
    ] = "",
) -> None:
    """Create a security group.

    Examples:
        blixard security-group create web --ingress protocol=tcp,ports=443
        blixard security-group create db --ingress label=role=web
    """
    spec = SecurityGroupSpec(name=name, **_given(ingress, egress, allowed_address, description))
    reply = await session.client.set_security_group(spec, tenant=tenant, create_only=True)
    session.show_result(reply.group or {}, f"{name} is created")


@command(
    "security-group update",
    option_groups={
        "Options for single entries": "--add-ingress --remove-ingress --add-egress --remove-egress "
        "--add-allowed-address --remove-allowed-address"
    },
)
async def update(
    session: Session,
    name: Name,
    ingress: Ingress = None,
    egress: Egress = None,
    allowed_address: AllowedAddresses = None,
    description: Description = None,
    add_ingress: Annotated[
        list[str] | None, typer.Option(metavar="RULE", help="Add an ingress rule. Repeatable.")
    ] = None,
    remove_ingress: Annotated[
        list[str] | None, typer.Option(metavar="RULE", help="Remove an ingress rule. Repeatable.")
    ] = None,
    add_egress: Annotated[
        list[str] | None, typer.Option(metavar="RULE", help="Add an egress rule. Repeatable.")
    ] = None,
    remove_egress: Annotated[
        list[str] | None, typer.Option(metavar="RULE", help="Remove an egress rule. Repeatable.")
    ] = None,
    add_allowed_address: Annotated[
        list[str] | None,
        typer.Option(metavar="ADDRESS", help="Add an allowed address. Repeatable."),
    ] = None,
    remove_allowed_address: Annotated[
        list[str] | None,
        typer.Option(metavar="ADDRESS", help="Remove an allowed address. Repeatable."),
    ] = None,
) -> None:
    """Change a security group.

    --ingress replaces all ingress rules, and --egress replaces all egress rules. The options that
    add or remove a rule keep the other rules. Removing a rule ends the connections that only this
    rule allowed.

    Examples:
        blixard security-group update web --ingress address=10.0.0.0/8
        blixard security-group update web --add-ingress protocol=tcp,ports=9100
    """
    given = _given(ingress, egress, allowed_address, description)
    add = _entries("add", add_ingress, add_egress, add_allowed_address)
    remove = _entries("remove", remove_ingress, remove_egress, remove_allowed_address)
    if not (given or add or remove):
        raise invalid("", "nothing to change: give at least one option")
    await session.client.security_group(name)  # a misspelled name must not create a group
    spec = SecurityGroupSpec(name=name, **given)
    reply = await session.client.set_security_group(spec, fields=given, add=add, remove=remove)
    status = "updated" if reply.changed else "unchanged"
    session.show_result(reply.group or {}, f"{name} is {status}")


@command("security-group delete", prompt="Delete security group {name}")
async def delete(session: Session, name: Name, if_tenant: IfTenant = "") -> None:
    """Delete a security group that has no VMs.

    Examples:
        blixard security-group delete web --yes
    """
    await session.client.delete_security_group(name, tenant=if_tenant)
    session.show_result({}, f"{name} is deleted")


@command("security-group show")
async def show(session: Session, name: Name) -> None:
    """Show the rules of a security group.

    Examples:
        blixard security-group show web
    """
    group = await session.client.security_group(name)
    session.show(group, lambda: _details(group))


@command("security-group list", watchable=True)
async def list_(
    session: Session,
    tenant: Annotated[
        str, typer.Option("--tenant", metavar="TENANT", help="List only this tenant's groups.")
    ] = "",
) -> None:
    """List security groups.

    Examples:
        blixard security-group list
    """
    groups = await session.client.security_groups(tenant=tenant)
    session.show_list(groups, [group.spec.name for group in groups], lambda: _table(groups))


def _given(
    ingress: list[str] | None,
    egress: list[str] | None,
    addresses: list[str] | None,
    description: str | None,
) -> dict[str, Any]:
    given: dict[str, Any] = {} if description is None else {"description": description}
    for field, texts in (("ingress", ingress), ("egress", egress)):
        if texts:
            given[field] = tuple(_parse_rule(text, f"--{field}") for text in texts if text)
    if addresses:
        given["allowed_addresses"] = tuple(filter(None, addresses))
    return given


def _entries(
    verb: str, ingress: list[str] | None, egress: list[str] | None, addresses: list[str] | None
) -> SecurityGroupEntries | None:
    if not (ingress or egress or addresses):
        return None
    return SecurityGroupEntries(
        ingress=tuple(_parse_rule(text, f"--{verb}-ingress") for text in ingress or ()),
        egress=tuple(_parse_rule(text, f"--{verb}-egress") for text in egress or ()),
        allowed_addresses=tuple(addresses or ()),
    )


def _parse_rule(text: str, option: str) -> SecurityRule:
    try:
        fields = _rule_fields(text)
    except (parse.SpellingError, json.JSONDecodeError) as error:
        raise typer.BadParameter(f"{error}: use {_NOTATION}", param_hint=option) from error
    description = fields.pop("description", "")
    # Reject an empty value, which may come from an unset shell variable. Such a value would
    # silently match everything.
    if not (fields and all(fields.values())) or fields.keys() - set(SecurityRule.__struct_fields__):
        raise typer.BadParameter(f"{text!r}: use one or more of {_NOTATION}", param_hint=option)
    return SecurityRule(**fields, description=description or UNSET)


def _rule_fields(text: str) -> dict[str, str]:
    """Split a rule at its commas, except those in a quoted description or in a list of ports."""
    if quoted := _QUOTED_DESCRIPTION.search(text):
        text = text[: quoted.start(1)] + text[quoted.end(1) :]
    further = _FURTHER_PORTS.search(text)
    fields = parse.pairs(text[: further.start(1)] + text[further.end(1) :] if further else text)
    if further:
        fields["ports"] += further[1]
    if quoted:
        fields["description"] = json.loads(quoted[1])
    return fields


def _table(groups: Iterable[SecurityGroup]) -> str:
    rows = (
        (
            group.spec.name,
            group.tenant,
            *map(str, (len(group.spec.ingress), len(group.spec.egress), group.vms)),
            group.spec.description,
        )
        for group in groups
    )
    return table(("NAME", "TENANT", "INGRESS", "EGRESS", "VMS", "DESCRIPTION"), rows)


def _details(group: SecurityGroup) -> str:
    spec = group.spec
    rows = [("name", spec.name), ("tenant", group.tenant), ("description", spec.description)]
    rows += [("ingress", rule.text) for rule in spec.ingress] or [("ingress", "no rules")]
    rows += [("egress", rule.text) for rule in spec.egress] or [("egress", "not restricted")]
    rows.append(("allowed addresses", ", ".join(spec.allowed_addresses or ())))
    return pairs([(label, value) for label, value in (*rows, ("VMs", str(group.vms))) if value])
