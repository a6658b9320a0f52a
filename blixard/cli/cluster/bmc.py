"""``blixard node bmc``: manages the BMCs that confirm that a failed host is off."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import typer

from blixard.cli.base.failures import FAILED
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.values import text_file
from blixard.cli.cluster.node import Name
from blixard.cli.views.records import format_time
from blixard.model.replicated.bmc import BmcSettings, BmcState, FenceAgent
from blixard.model.requests import Bmc


@command(
    "node bmc set",
    option_groups={
        "Redfish options": "--system-uri --bmc-ca-file --insecure",
        "IPMI options": "--cipher-suite",
    },
)
async def set_(
    session: Session,
    name: Name,
    address: Annotated[
        str, typer.Option(metavar="HOST", help="Host name or IP address of the BMC.")
    ],
    username: Annotated[str, typer.Option(metavar="NAME", help="Account on the BMC.")],
    password: Annotated[
        str | None,
        typer.Option(
            "--password-file",
            metavar="FILE",
            parser=text_file,
            help="File with the account's password; - is standard input. Required unless only "
            "--power-off changes.",
        ),
    ] = None,
    agent: Annotated[FenceAgent, typer.Option(help="Fence agent to use.")] = FenceAgent.REDFISH,
    port: Annotated[
        int, typer.Option(metavar="NUMBER", help="Port. 0: 443 for Redfish, 623 for IPMI.")
    ] = 0,
    system_uri: Annotated[
        str, typer.Option(metavar="PATH", help="Path of this host's system. Required.")
    ] = "",
    ca_certificate: Annotated[
        str | None,
        typer.Option(
            "--bmc-ca-file",
            metavar="FILE",
            parser=text_file,
            help="Certificate to trust instead of the system's CAs.",
        ),
    ] = None,
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure",
            help="Do not verify the BMC's certificate. An attacker on the network can "
            "then read the password, and cause a split brain with a false answer.",
        ),
    ] = False,
    cipher_suite: Annotated[
        int, typer.Option(metavar="NUMBER", help="Cipher suite. 0: ipmitool's choice.")
    ] = 0,
    power_off: Annotated[
        bool,
        typer.Option(
            "--power-off",
            help="Allow the leader to cut the power if the host loses its lease, and has no "
            "watchdog or has armed VMs on a pool such as OCFS2. This also stops the host's VMs "
            "that have no high availability.",
        ),
    ] = False,
) -> None:
    """Set a node's BMC, and check it.

    The command replaces all settings of the BMC. It then checks that the BMC responds and belongs
    to the node. If that check fails, the exit code is 1. The settings are still saved, but the BMC
    is not used until it passes a check.

    Examples:
        blixard node bmc set node1 --address bmc1.example.com --username blixard \\
        --password-file password --system-uri /redfish/v1/Systems/1
    """
    session.member = name
    settings = BmcSettings(
        agent=agent,
        address=address,
        port=port,
        username=username,
        system_uri=system_uri,
        ca_certificate=ca_certificate or "",
        insecure=insecure,
        cipher_suite=cipher_suite,
        power_off=power_off,
    )
    await session.client.set_node_bmc(name, settings, password=(password or "").rstrip("\r\n"))
    await _check(session, name)


@command("node bmc check")
async def check(session: Session, name: Name) -> None:
    """Check that a BMC responds and belongs to its node.

    The cluster also runs this check daily. The exit code is 1 if the check fails, or if it is
    skipped because the node is unreachable.

    Examples:
        blixard node bmc check node1
    """
    session.member = name
    await _check(session, name)


@command("node bmc list", watchable=True)
async def list_(session: Session) -> None:
    """List the BMCs and the results of their checks.

    Examples:
        blixard node bmc list
    """
    bmcs = await session.client.node_bmcs()
    session.show_list(bmcs, [bmc.node for bmc in bmcs], lambda: _bmc_table(bmcs))


@command("node bmc delete")
async def delete(session: Session, name: Name) -> None:
    """Remove a node's BMC and its stored password.

    Examples:
        blixard node bmc delete node1
    """
    session.member = name
    changed = await session.client.delete_node_bmc(name)
    line = f"the BMC of {name} is removed" if changed else f"{name} has no BMC"
    session.show_result({"name": name, "changed": changed}, line)


async def _check(session: Session, name: str) -> None:
    bmc = await session.client.check_node_bmc(name)
    if bmc.state is BmcState.VERIFIED and not bmc.message:
        session.show_result(bmc, f"the BMC of {name} is verified by the ID {bmc.hardware_id}")
        return
    session.show(bmc, lambda: f"the BMC of {name} has the state {bmc.state}: {bmc.message}\n")
    raise typer.Exit(FAILED)


def _bmc_table(bmcs: Iterable[Bmc]) -> str:
    return table(
        ("NODE", "AGENT", "ADDRESS", "MAY", "STATE", "CHECKED", "WHY"),
        (
            (
                bmc.node,
                bmc.settings.agent.value,
                bmc.settings.address,
                "power off" if bmc.settings.power_off else "read",
                bmc.state.value,
                format_time(bmc.checked_at_ms) if bmc.checked_at_ms else "",
                bmc.message,
            )
            for bmc in bmcs
        ),
    )
