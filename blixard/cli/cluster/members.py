"""``blixard cluster``: manages members and enrolment tokens, and backs up the cluster's state."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.base.failures import FAILED
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import mapping, seconds, with_port
from blixard.cli.views.members import enrolment_state, enrolment_table, members_details
from blixard.cli.views.records import moment
from blixard.model.cluster import Member
from blixard.model.member import MemberRole
from blixard.model.sizes import format_bytes

app = typer.Typer(help="See and change who belongs to the cluster; back up its state.")
tokens = typer.Typer(help="Let new hosts join the cluster.")
app.add_typer(tokens, name="token")

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="A member, as blixard cluster status shows it.")
]

_JOIN = """\
note: this token is shown once; it makes {makes}, until {until}. On a new host:
  sudo blixard cluster join {host}:8001 --token-file FILE"""
_REMOVED = "{name} is removed. It can join again, as a new member: blixard cluster token create"


@command(app, "status")
async def status(session: Session) -> None:
    """Show the members, who leads, and how far each is.

    Also while the cluster cannot decide anything, for lack of a majority.
    """
    seen = await session.client.members()
    names = "".join(f"{member.name}\n" for member in seen.members)
    session.show(seen, lambda: names if session.settings.quiet else members_details(seen))


@command(app, "promote")
async def promote(session: Session, name: Name) -> None:
    """Give a member a vote. It has it once it has caught up with the log.

    A cluster of 3 voters bears the loss of one, of 5 that of two. More than 7 are refused.
    """
    session.member = name
    _said(session, await session.client.set_member_role(name, MemberRole.VOTER))


@command(app, "demote")
async def demote(
    session: Session,
    name: Name,
    agent: Annotated[
        bool,
        typer.Option("--agent", help="Have it give up the log too, and follow another member."),
    ] = False,
) -> None:
    """Take a member's vote; it keeps its VMs and follows the log."""
    session.member = name
    role = MemberRole.AGENT if agent else MemberRole.LEARNER
    _said(session, await session.client.set_member_role(name, role))


@command(app, "transfer")
async def transfer(session: Session, name: Name) -> None:
    """Have another voter lead, before maintenance of the one that does."""
    session.member = name
    member = await session.client.transfer_leadership(name)
    session.result(member, f"{member.name} leads")


@command(app, "locate")
async def locate(
    session: Session,
    places: Annotated[
        list[str],
        typer.Argument(
            metavar="NAME=ADDRESS...",
            help="Members, and where each is now: HOST, or HOST:PORT. IPv6 as [ADDRESS]:PORT.",
        ),
    ],
) -> None:
    """Tell this node where other members are, after all of them have got other addresses.

    Hosts whose addresses change one after the other find each other by themselves. Exits 1 where a
    member does not answer there; it is looked for there all the same.
    """
    known = {member.name: member.address for member in (await session.client.members()).members}
    results = []
    for name, place in mapping(places, "NAME=ADDRESS").items():
        session.member, address = name, with_port(place, known.get(name, ""))
        reply = await session.client.locate_member(name, address)
        results.append({"name": name, "address": address, "error": reply.error})
    session.show(results, lambda: "".join(map(_located, results)))
    if any(result["error"] for result in results):
        raise typer.Exit(FAILED)


@command(app, "remove", asks="Remove {name} from the cluster for good")
async def remove(
    session: Session,
    name: Name,
    data_lost: Annotated[
        bool,
        typer.Option(
            "--data-lost",
            help="Give up what it alone has. VMs with a copy on another node stay, and are off.",
        ),
    ] = False,
) -> None:
    """Remove a member, which may be dead.

    The others do not talk to it from then on. One that still has VMs, volumes, or the only copy of
    an image stays, unless --data-lost says that these are gone. Without it, the refusal says what
    would be lost, and which VMs would stay since they have a copy. A member also stays if it has
    the only replica of a VM whose own disks are lost or cannot be checked.
    """
    session.member = name
    had = await session.client.list_vms(node=name) if data_lost else ()
    await session.client.remove_member(name, data_lost=data_lost)
    uuids = {vm.uuid for vm in had}
    kept = [vm for vm in await session.client.list_vms() if vm.uuid in uuids] if had else []
    session.result(
        {"name": name, "removed": True} | ({"kept": [vm.spec.name for vm in kept]} if kept else {}),
        _REMOVED.format(name=name),
        *(
            f"{vm.spec.name} is kept on {vm.node}, as its copy had it, and is off: start it once "
            f"the host of {name} is"
            for vm in kept
        ),
    )


@command(app, "backup")
async def backup(
    session: Session,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The file to write.")],
    force: Annotated[bool, typer.Option("--force", help="Replace FILE where it exists.")] = False,
) -> None:
    """Write the cluster's state to a file: VMs, images, tokens and members, as records.

    Disks and images are not in it, nor are secrets: user-data stays sealed under a key that is in
    each node's pki directory. blixardd --restore FILE begins anew with it.
    """
    size = await session.client.backup_state(file, overwrite=force)
    session.result(
        {"file": str(file), "size_bytes": size}, f"the state is in {file} ({format_bytes(size)})"
    )


@command(tokens, "create")
async def create(
    session: Session,
    role: Annotated[
        MemberRole | None,
        typer.Option(help="What hosts become. Default: one host a voter, up to 7; else agents."),
    ] = None,
    uses: Annotated[
        int, typer.Option(min=1, max=1000, metavar="N", help="How many hosts may join by it.")
    ] = 1,
    ttl: Annotated[
        int | None,
        typer.Option(
            parser=seconds, metavar="TIME", help="How long it is valid: 30m, 2d. Default: 1h."
        ),
    ] = None,
) -> None:
    """Create an enrolment token and write it to standard output, once."""
    text, record = await session.client.create_enrolment(role=role, uses=uses, ttl_seconds=ttl or 0)
    shown = {"id": record.id, "role": record.role.value, "uses": uses, "token": text}
    session.show(shown, lambda: f"{text}\n")
    made = f"one host {_a(record.role)}" if uses == 1 else f"{uses} hosts {record.role.value}s"
    host = session.client.addresses[0].host or "NODE"
    session.note(_JOIN.format(makes=made, until=moment(record.expires_at_ms), host=host))


@command(tokens, "list")
async def list_(
    session: Session,
    all_: Annotated[
        bool, typer.Option("--all", help="Those too by which nobody can join any more.")
    ] = False,
) -> None:
    """List enrolment tokens; their secrets are kept nowhere."""
    found = await session.client.enrolments()
    now_ms = time.time_ns() // 1_000_000
    if not all_:
        found = tuple(record for record in found if enrolment_state(record, now_ms) == "active")
    session.show_list(
        found, [record.id for record in found], lambda: enrolment_table(found, now_ms)
    )


@command(tokens, "revoke", asks="Revoke enrolment token {token_id}")
async def revoke(
    session: Session,
    token_id: Annotated[
        str, typer.Argument(metavar="ID", help="As blixard cluster token list shows.")
    ],
) -> None:
    """Let nobody join by a token any more; who has joined stays."""
    record = await session.client.revoke_enrolment(token_id)
    session.result(record, f"{record.id} is revoked")


def _located(told: dict[str, str]) -> str:
    if told["error"]:
        return f"{told['name']} does not answer yet: {told['error']}\n"
    return f"{told['name']} answers at {told['address']}\n"


def _said(session: Session, member: Member) -> None:
    later = member.votes is not (member.role is MemberRole.VOTER)
    soon = "; blixard cluster status shows when it is done" if later else ""
    session.result(member, f"{member.name} is to be {_a(member.role)}{soon}")


def _a(role: MemberRole) -> str:
    return f"an {role.value}" if role is MemberRole.AGENT else f"a {role.value}"
