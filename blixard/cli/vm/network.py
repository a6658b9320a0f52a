"""Defines the option --nic, which describes a VM's network interfaces."""

from __future__ import annotations

import re
from typing import Annotated

import typer
from msgspec.structs import replace

from blixard.cli.base.vm_fields import field_help
from blixard.model.forward import Forward
from blixard.model.syntax import parse
from blixard.model.vm import NicSpec

_FORWARD = re.compile(r"(?:(.+):)?([0-9]{1,9}):([0-9]{1,9})(?:/tcp)?", re.IGNORECASE)


def parse_nic(text: str) -> NicSpec:
    """Parse an interface from ``network=NAME,mac=MAC,address=ADDRESS``.

    :raises typer.BadParameter: if the text is invalid.
    """
    nic = NicSpec()
    for part in filter(None, text.split(",")):
        key, equals, value = (word.strip() for word in part.partition("="))
        if key in {"forward", "forwards"}:
            nic = replace(nic, forwards=(*(nic.forwards or ()), parse_forward(value)))
            continue
        if key == "static_addresses" or (key == "address" and "/" in value):
            nic = replace(nic, static_addresses=(*(nic.static_addresses or ()), value))
            continue
        if key in {"gateway", "gateways"}:
            nic = replace(nic, gateways=(*(nic.gateways or ()), value))
            continue
        if not equals or key not in NicSpec.__struct_fields__:
            raise typer.BadParameter(
                f"{text!r}: use one or more of network=NAME,mac=MAC,address=ADDRESS,gateway=ADDRESS"
            )
        nic = replace(nic, **{key: parse.mac(value) if key == "mac" else value})
    return nic


def parse_forward(text: str) -> Forward:
    """Parse a port forward from ``[ADDRESS:]HOST_PORT:GUEST_PORT``, or raise BadParameter."""
    match = _FORWARD.fullmatch(text.strip())
    if match is None:
        raise typer.BadParameter(
            f"forward={text!r}: use [ADDRESS:]HOST_PORT:GUEST_PORT, such as 2222:22 or "
            "0.0.0.0:8080:80. Repeat forward= for each port. Only TCP is forwarded"
        )
    address = (match[1] or "").removeprefix("[").removesuffix("]")
    return Forward(host_address=address, host_port=int(match[2]), guest_port=int(match[3]))


Nics = Annotated[
    list[NicSpec] | None,
    typer.Option(
        "--nic",
        parser=parse_nic,
        metavar="network=NAME,mac=MAC,address=ADDRESS",
        help=f"{field_help('nics')} Give one --nic for every interface of the VM. An address with "
        "a prefix length is static. Repeat address= and gateway= for IPv6. Example: "
        "--nic network=nat,forward=2222:22 "
        "--nic network=lan,address=192.0.2.21/24,gateway=192.0.2.1.",
    ),
]
