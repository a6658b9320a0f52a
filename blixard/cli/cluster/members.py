"""``blixard cluster``: manages members and enrolment tokens, and backs up the cluster's state."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from blixard.cli.base.failures import FAILED
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import mapping, seconds, with_port
from blixard.cli.views.members import enrolment_state, enrolment_table, members_details
from blixard.cli.views.records import format_time
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.members import MemberRole
from blixard.model.requests import ListProblemsReply
from blixard.model.syntax.sizes import format_bytes
from blixard.security import enrolment

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the node, from 'blixard cluster status'.")
]

_JOIN_NOTE = """\
note: this token is shown once; it admits {makes} until {until}. On the new host, run:
  sudo blixard cluster join {host}:8001 --token-file FILE"""
_RELAY_NOTE = "A host with a home relay can omit the address, and then joins through the relay."
_REJOIN_NOTE = """\
If the host has lost only its Raft log, leave its daemon stopped, and run instead:
  sudo blixardd --rejoin {host}:8001 --token-file FILE"""
_REPLACEMENT_NOTE = (
    "note: a reinstalled host keeps the VMs whose disks have survived if you do not remove it, and "
    "run instead: blixard cluster token create --replace {name}"
)
_REMOVED_MESSAGE = "{name} is removed. To let it join again, run: blixard cluster token create"


@command("cluster status", watchable=True, polled=True)
async def status(session: Session) -> None:
    """Show the nodes' Raft roles, the leader and the quorum.

    The command also works without quorum.

    Examples:
        blixard cluster status
    """
    reply = await session.client.members()
    found = ListProblemsReply()
    if not session.settings.quiet:
        with suppress(BlixardError):  # the daemon is too old, or a policy forbids the call
            found = await session.client.problems()
    names = "".join(f"{member.name}\n" for member in reply.members)
    session.show(reply, lambda: names if session.settings.quiet else members_details(reply, found))


@command("cluster promote")
async def promote(session: Session, name: Name) -> None:
    """Make a node a voter.

    The node votes once it has caught up with the Raft log. A cluster with 3 voters tolerates the
    loss of one, and with 5 voters the loss of two. The maximum is 7 voters.

    Examples:
        blixard cluster promote node4
    """
    session.member = name
    _show_role_change(session, await session.client.set_member_role(name, MemberRole.VOTER))


@command("cluster demote")
async def demote(
    session: Session,
    name: Name,
    agent: Annotated[
        bool,
        typer.Option(
            "--agent",
            help="Make the node an agent, which stores no Raft log and follows another node.",
        ),
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run", help="Only check the quorum, and name the VMs that would lose HA."
        ),
    ] = False,
) -> None:
    """Make a voter a learner or an agent.

    The node keeps its VMs. A learner stores the Raft log, but does not count towards quorum. An
    agent stores no Raft log, and follows the cluster state through another node.

    Examples:
        blixard cluster demote node2
    """
    session.member = name
    role = MemberRole.AGENT if agent else MemberRole.LEARNER
    member = await session.client.set_member_role(name, role, dry_run=dry_run)
    if dry_run:
        session.show_result(member, f"{name} would be {_role_with_article(role)}")
    else:
        _show_role_change(session, member)


@command("cluster transfer")
async def transfer(session: Session, name: Name) -> None:
    """Transfer leadership to another voter.

    Use this before maintenance of the current leader.

    Examples:
        blixard cluster transfer node2
    """
    session.member = name
    member = await session.client.transfer_leadership(name)
    session.show_result(member, f"{member.name} is the leader")


@command("cluster resync")
async def resync(
    session: Session,
    name: Name,
    source: Annotated[
        str, typer.Option("--from", metavar="NODE", help="The node whose state to copy.")
    ],
) -> None:
    """Replace a node's cluster state with another node's.

    Use this if 'blixard status' reports that a node's state differs. The node stays a member, and
    makes its guests match the new state. See docs/operations/disaster-recovery.md.

    Examples:
        blixard cluster resync node3 --from node1
    """
    session.member = name
    reply = await session.client.resync_state(name, source)
    session.show_result(
        reply, f"{name} has the state of {source}; its old state is in {reply.old_state_file}"
    )


@command("cluster locate")
async def locate(
    session: Session,
    places: Annotated[
        list[str],
        typer.Argument(
            metavar="NAME=ADDRESS...",
            help="Nodes and their new addresses, as HOST or HOST:PORT. Write IPv6 as "
            "[ADDRESS]:PORT.",
        ),
    ],
) -> None:
    """Tell this node the new addresses of other nodes.

    This is needed only if all nodes changed their addresses at the same time. Otherwise, nodes find
    each other automatically. The exit code is 1 if a node does not respond at its new address. The
    address is still recorded, and this node keeps trying it.

    Examples:
        blixard cluster locate node2=192.0.2.12 node3=192.0.2.13
    """
    known = {member.name: member.address for member in (await session.client.members()).members}
    addresses = {
        name: with_port(place, known.get(name, ""))
        for name, place in mapping(places, "NAME=ADDRESS").items()
    }
    if len(addresses) > 1 and (unknown := [name for name in addresses if name not in known]):
        session.member = unknown[0]
        raise BlixardError(Code.NOT_FOUND, f"there is no node {', '.join(unknown)}", field="name")
    results = []
    for name, address in addresses.items():
        session.member = name
        reply = await session.client.locate_member(name, address)
        results.append({"name": name, "address": address, "error": reply.error})
    session.show(results, lambda: "".join(map(_format_locate_result, results)))
    if any(result["error"] for result in results):
        raise typer.Exit(FAILED)


async def _preview_removal(session: Session, arguments: dict[str, Any]) -> None:
    """Print the warnings of a removal, and add the records that it deletes to the question."""
    client, name = session.client, arguments["name"]
    arguments["losses"] = ""
    if arguments["data_lost"]:
        try:
            reply = await client.remove_member(name, data_lost=True, dry_run=True)
        except BlixardError:  # the removal itself reports any obstacle
            arguments["losses"] = ", and delete the VMs and volumes that have no other copy"
        else:
            if deleted := _name_records(reply.deleted_vms, reply.deleted_volumes):
                arguments["losses"] = f", and delete {deleted}"
                session.print_note(_REPLACEMENT_NOTE.format(name=name))
            return
    with suppress(BlixardError):  # the removal itself reports any obstacle
        await client.set_member_role(name, MemberRole.LEARNER, dry_run=True)


def _name_records(vms: Sequence[str], volumes: Sequence[str]) -> str:
    kinds = {"VM": vms, "volume": volumes}
    return " and ".join(
        f"the {kind}{'s' * (len(names) > 1)} {', '.join(names)}"
        for kind, names in kinds.items()
        if names
    )


@command(
    "cluster remove",
    prompt="Permanently remove {name} from the cluster{losses}",
    resolve_arguments=_preview_removal,
)
async def remove(
    session: Session,
    name: Name,
    data_lost: Annotated[
        bool,
        typer.Option(
            "--data-lost",
            help="Remove the node even if it has the only copy of VMs, volumes or images, and "
            "delete their records. VMs with a replica on another node are kept, stopped. "
            "Power off the host first. If it still runs such a VM, the VM can run twice (split "
            "brain).",
        ),
    ] = False,
) -> None:
    """Remove a node from the cluster permanently.

    The node may be down. The removal is refused if the node has VMs, volumes or the only replica of
    an image. The removal is also refused if the node may hold the last copy of another node's VM:
    it has the only replica, and the VM's own disks are lost or cannot be checked. The error lists
    what --data-lost would delete and which VMs would be kept.

    Do not remove a node whose host you reinstall: 'blixard cluster token create --replace' keeps
    its VMs. See docs/operations/recovery.md.

    Examples:
        blixard cluster remove node2
    """
    session.member = name
    node_vms = await session.client.list_vms(node=name) if data_lost else ()
    reply = await session.client.remove_member(name, data_lost=data_lost)
    uuids = {vm.uuid for vm in node_vms}
    kept = [vm for vm in await session.client.list_vms() if vm.uuid in uuids] if node_vms else []
    kept_names = [vm.spec.name for vm in kept]
    lists = {
        "kept": kept_names,
        "deleted_vms": list(reply.deleted_vms),
        "deleted_volumes": list(reply.deleted_volumes),
    }
    deleted = _name_records(reply.deleted_vms, reply.deleted_volumes)
    session.show_result(
        {"name": name, "removed": True} | {key: names for key, names in lists.items() if names},
        _REMOVED_MESSAGE.format(name=name),
        *([f"deleted {deleted}"] if deleted else []),
        *(
            (
                f"{vm.spec.name} is kept on {vm.node}, from its replica, and is stopped: start "
                f"it only after the host of {name} is powered off"
            )
            for vm in kept
        ),
    )


@command("cluster backup")
async def backup(
    session: Session,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The file to write.")],
    force: Annotated[bool, typer.Option("--force", help="Overwrite FILE if it exists.")] = False,
) -> None:
    """Save the cluster's state, without disks, to a file.

    The file contains the records of VMs, images, tokens and nodes. To back up VMs with their disks,
    use 'blixard vm backup'.

    The file contains no plain-text secrets: user-data stays encrypted with a key in each node's pki
    directory. Restore the state with 'blixardd --restore FILE'. See
    docs/operations/disaster-recovery.md.

    Examples:
        blixard cluster backup state.backup
    """
    size = await session.client.backup_state(file, overwrite=force)
    session.show_result(
        {"file": str(file), "size_bytes": size},
        f"the cluster state is saved to {file} ({format_bytes(size)})",
    )


@command(
    "cluster token create",
    prompt="Let a host take the place of {replace}, whose former installation is erased or off for "
    "good, or has lost only its Raft log",
    prompt_if="replace",
)
async def create(
    session: Session,
    role: Annotated[
        MemberRole | None,
        typer.Option(
            help="Raft role of the joining hosts. Default: voter for a single host if there are "
            "fewer than 7 voters, and agent otherwise."
        ),
    ] = None,
    uses: Annotated[
        int,
        typer.Option(
            min=1, max=1000, metavar="N", help="Number of hosts that can join with this token."
        ),
    ] = 1,
    ttl: Annotated[
        int | None,
        typer.Option(
            parser=seconds,
            metavar="TIME",
            help="Lifetime of the token, such as 30m or 2d. Default: 1h.",
        ),
    ] = None,
    replace: Annotated[
        str | None,
        typer.Option(
            metavar="NODE",
            help="Admit one host in the place of this node, with its name, role and VMs. The node "
            "must not answer. If the node's former host still runs guests on a shared pool, they "
            "can run twice (split brain).",
        ),
    ] = None,
) -> None:
    """Create an enrolment token for joining hosts.

    The token is printed once, to standard output.

    Use --replace for a host that has lost its system disk or its Raft log. The node keeps the VMs
    whose disks have survived, and reports the other disks as lost. Its old certificate stops
    working when the host joins. See docs/operations/recovery.md.

    Examples:
        blixard cluster token create
        blixard cluster token create --uses 5 --ttl 2d
        blixard cluster token create --replace node3
    """
    if replace == "":
        raise invalid("--replace", "missing: name a node")
    session.member = replace or ""
    text, record = await session.client.create_enrolment(
        role=role, uses=uses, ttl_seconds=ttl or 0, replaces=replace or ""
    )
    shown = {"id": record.id, "role": record.role.value, "uses": uses, "token": text}
    session.show(shown, lambda: f"{text}\n")
    admits = (
        f"one host as {_role_with_article(record.role)}"
        if uses == 1
        else f"{uses} hosts as {record.role.value}s"
    )
    if replace:
        admits = f"one host in the place of {replace}"
    host = session.client.addresses[0].host or "NODE"
    session.print_note(
        _JOIN_NOTE.format(makes=admits, until=format_time(record.expires_at_ms), host=host)
    )
    if replace:
        session.print_note(_REJOIN_NOTE.format(host=host))
    if enrolment.parse(text).relays:
        session.print_note(_RELAY_NOTE)


@command("cluster token list", watchable=True)
async def list_(
    session: Session,
    all_: Annotated[
        bool, typer.Option("--all", help="Include expired, revoked and used-up tokens.")
    ] = False,
) -> None:
    """List enrolment tokens.

    The secrets are not stored, so they cannot be shown.

    Examples:
        blixard cluster token list --all
    """
    enrolments = await session.client.enrolments()
    now_ms = time.time_ns() // 1_000_000
    if not all_:
        enrolments = tuple(
            record for record in enrolments if enrolment_state(record, now_ms) == "active"
        )
    session.show_list(
        enrolments,
        [record.id for record in enrolments],
        lambda: enrolment_table(enrolments, now_ms),
    )


@command("cluster token revoke", prompt="Revoke enrolment token {token_id}")
async def revoke(
    session: Session,
    token_id: Annotated[
        str, typer.Argument(metavar="ID", help="ID from 'blixard cluster token list'.")
    ],
) -> None:
    """Revoke an enrolment token.

    Hosts that have already joined with the token are not affected.

    Examples:
        blixard cluster token revoke 5f3a9c01d2e4
    """
    record = await session.client.revoke_enrolment(token_id)
    session.show_result(record, f"{record.id} is revoked")


def _format_locate_result(result: dict[str, str]) -> str:
    if result["error"]:
        return f"{result['name']} does not respond yet: {result['error']}\n"
    return f"{result['name']} responds at {result['address']}\n"


def _show_role_change(session: Session, member: Member) -> None:
    is_pending = member.votes is not (member.role is MemberRole.VOTER)
    hint = "; blixard cluster status shows when it is done" if is_pending else ""
    session.show_result(member, f"{member.name} will be {_role_with_article(member.role)}{hint}")


def _role_with_article(role: MemberRole) -> str:
    return f"an {role.value}" if role is MemberRole.AGENT else f"a {role.value}"
