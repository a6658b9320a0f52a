"""``blixard image share``, ``prefetch``, ``pin`` and related commands: manage image replicas."""

from __future__ import annotations

from contextlib import aclosing
from typing import Annotated

import msgspec
import typer

from blixard.cli.base.completion import image_references
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.cli.base.values import seconds, split_image_reference
from blixard.cli.views.records import format_time
from blixard.cli.views.transfers import live_transfers, transfer_table
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageRules
from blixard.model.requests import ImageReply, ImageTransfer, ListVmImageCopiesReply
from blixard.model.syntax.sizes import format_bytes
from blixard.model.transfer import TransferPhase

Reference = Annotated[
    str,
    typer.Argument(
        metavar="NAME[:VERSION]",
        help="The image. The version defaults to the newest.",
        autocompletion=image_references,
    ),
]
VersionedReference = Annotated[
    str,
    typer.Argument(
        metavar="NAME:VERSION", help="The image and its version.", autocompletion=image_references
    ),
]
Nodes = Annotated[
    list[str],
    typer.Argument(metavar="NODE", help="Node names, node labels as KEY=VALUE, or 'all'."),
]
OptionalNodes = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="NODE",
        help="Node names, node labels as KEY=VALUE, or 'all'. When you undo a request, the "
        "default is all of its nodes.",
    ),
]
Node = Annotated[
    str, typer.Option(metavar="NODE", help="Name of the node. Default: the connected node.")
]
Wait = Annotated[
    bool, typer.Option("--wait/--no-wait", help="Wait until the transfers are complete.")
]
Timeout = Annotated[
    int | None,
    typer.Option(
        "--timeout",
        parser=seconds,
        metavar="TIME",
        help="Maximum time to wait, such as 90s or 1h. Default: no limit.",
    ),
]


@command("image share")
async def share(
    session: Session,
    reference: Reference,
    replicas: Annotated[
        int,
        typer.Option(
            min=0,
            metavar="N",
            help="Number of replicas. 0 uses the default from 'blixard image rules'.",
        ),
    ],
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Set the number of replicas of an image.

    The replicas are spread over regions and zones.

    Examples:
        blixard image share debian:12 --replicas 3
    """
    name, version = await resolve_image(session, reference)
    reply = await session.client.replicate_image(name, version, replicas)
    await _wait_and_show(session, reply, session.image, wait, wait_timeout)


@command("image prefetch")
async def prefetch(
    session: Session,
    reference: Reference,
    nodes: OptionalNodes = None,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Withdraw earlier prefetch requests.")
    ] = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Transfer an image to nodes before a VM needs it.

    A node can later evict a prefetched image to free space. To prevent that, use 'blixard image
    pin'.

    Examples:
        blixard image prefetch debian:12 node2 zone=b
    """
    if not (nodes or cancel):
        raise typer.BadParameter("give a node name, KEY=VALUE or all", param_hint="NODE")
    # With --cancel, do not default to the newest version, because the earlier prefetch may have
    # been for an older version.
    parts = (
        _split_reference(session, reference) if cancel else await resolve_image(session, reference)
    )
    on = _selectors(nodes or [])
    reply = await session.client.prefetch_image(*parts, on, cancel=cancel)
    await _wait_and_show(session, reply, session.image, wait and not cancel, wait_timeout)


@command("image pin")
async def pin(
    session: Session,
    reference: Reference,
    nodes: Nodes,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Keep an image on nodes until it is unpinned.

    Nodes that lack the image fetch it.

    Examples:
        blixard image pin debian:12 all
    """
    name, version = await resolve_image(session, reference)
    reply = await session.client.pin_image(name, version, _selectors(nodes))
    await _wait_and_show(session, reply, session.image, wait, wait_timeout)


@command("image unpin")
async def unpin(
    session: Session, reference: VersionedReference, nodes: OptionalNodes = None
) -> None:
    """Allow an image's pinned replicas to be evicted.

    Examples:
        blixard image unpin debian:12 node2
    """
    name, version = _split_reference(session, reference)
    reply = await session.client.unpin_image(name, version, _selectors(nodes or []))
    session.show_result(reply, _format_replica_nodes(reply, reference))


@command("image drop")
async def drop(session: Session, reference: VersionedReference, node: Node = "") -> None:
    """Remove an image's replica from a node.

    The last replica, and a replica that a VM uses, cannot be removed.

    Examples:
        blixard image drop debian:12 --node node2
    """
    name, version = _split_reference(session, reference)
    reply = await session.client.drop_image_copy(name, version, node=node)
    session.show_result(reply, _format_replica_nodes(reply, reference))


@command("image copies", watchable=True, polled=True)
async def copies(session: Session, node: Node = "") -> None:
    """List the image replicas on a node, and why each is kept.

    Examples:
        blixard image copies --node node2
    """
    reply = await session.client.image_copies(node=node)
    session.show(reply, lambda: _format_store(reply))


@command("image transfers")
async def transfers(
    session: Session,
    reference: Annotated[
        str,
        typer.Argument(
            metavar="NAME[:VERSION]",
            help="Show only the transfers of this image.",
            autocompletion=image_references,
        ),
    ] = "",
    node: Annotated[str, typer.Option(metavar="NODE", help="Filter by target node.")] = "",
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Keep showing progress until Ctrl-C.")
    ] = False,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Cancel the transfer of the image to the node.")
    ] = False,
) -> None:
    """List, follow or cancel image transfers between nodes.

    Examples:
        blixard image transfers --follow
        blixard image transfers debian:12 --node node2 --cancel
    """
    session.image = reference
    name, _, version = reference.partition(":")
    if cancel:
        name, version = _split_reference(session, reference)
        changed = await session.client.cancel_image_transfer(name, version, node=node)
        status = "is cancelled" if changed else "was not in progress"
        session.show_result({"changed": changed}, f"the transfer of {reference} {status}")
    elif follow:
        await _follow(session, name, version, node)
    else:
        reply = await session.client.image_transfers(name, version=version, node=node)
        _warn_unreachable(session, reply.silent)
        shown = reply.transfers
        session.show_list(
            shown, [transfer.image for transfer in shown], lambda: transfer_table(shown)
        )


@command("image rules")
async def rules(
    session: Session,
    replicas: Annotated[
        int | None,
        typer.Option(min=1, metavar="N", help="Default number of replicas of each image."),
    ] = None,
    predict: Annotated[
        bool | None,
        typer.Option(
            "--predict/--no-predict", help="Prefetch the images that a node is likely to need."
        ),
    ] = None,
    unused_days: Annotated[
        int | None,
        typer.Option(
            min=0,
            metavar="N",
            help="Evict spare replicas that are unused for N days. 0 means never.",
        ),
    ] = None,
    versions: Annotated[
        int | None,
        typer.Option(
            min=0,
            metavar="N",
            help="Evict spare replicas once N newer versions exist. 0 means never.",
        ),
    ] = None,
    streaming: Annotated[
        bool | None,
        typer.Option(
            "--streaming/--no-streaming", help="Start new VMs while their image is still arriving."
        ),
    ] = None,
) -> None:
    """Show or change the rules for image replicas.

    Examples:
        blixard image rules
        blixard image rules --replicas 2 --unused-days 30
    """
    given = {
        "replicas": replicas,
        "predict": predict,
        "unused_days": unused_days,
        "versions": versions,
        "streaming": streaming,
    }
    changes = {key: value for key, value in given.items() if value is not None}
    if changes:
        wanted = msgspec.convert(changes, ImageRules)
        reply = await session.client.set_image_rules(wanted, list(changes))
        status = "are changed" if reply.changed else "are unchanged"
        session.show_result(reply, f"the image rules {status}")
        return
    current_rules = await session.client.image_rules()
    session.show(current_rules, lambda: _format_rules(current_rules))


async def resolve_image(session: Session, reference: str) -> tuple[str, str]:
    """Return an image's name and version, by default the newest, and set `session.image`."""
    session.image = reference
    name, _, version = reference.partition(":")
    if not version:
        version = (await session.client.image(name)).version
        session.image = f"{name}:{version}"
    return name, version


def _split_reference(session: Session, reference: str) -> tuple[str, str]:
    session.image = reference
    return split_image_reference(reference)


def _selectors(nodes: list[str]) -> list[str]:
    """Translate ``all`` to the API's ``*``.

    The command line uses ``all`` because a shell would expand ``*`` to file names.
    """
    return ["*" if node == "all" else node for node in nodes]


async def _wait_and_show(
    session: Session, reply: ImageReply, reference: str, wait: bool, timeout_seconds: int | None
) -> None:
    """If `wait` is set, follow the image's transfers. Then print which nodes have the image.

    :raises BlixardError: if a transfer fails or times out.
    """
    if wait:
        name, _, version = reference.partition(":")
        updates = session.client.watch_image_transfers(
            name, version=version, until_done=True, timeout_seconds=timeout_seconds or 0
        )
        pending: tuple[ImageTransfer, ...] = ()
        warned = set[str]()
        with live_transfers(quiet=session.settings.quiet) as show:
            async with aclosing(updates) as items:
                async for item in items:
                    show(item.transfers)
                    pending = tuple(transfer for transfer in item.transfers if transfer.reason)
                    for transfer in pending:
                        if transfer.lacking_bytes and transfer.node not in warned:
                            warned.add(transfer.node)
                            session.print_note(f"{reference} is waiting: {transfer.problem}")
        for transfer in sorted(pending, key=lambda transfer: not transfer.problem):
            why = transfer.problem or f"still {transfer.phase} after {timeout_seconds} s"
            # Do not use UNAVAILABLE, because its exit code tells a script that the daemon did not
            # respond.
            code = Code.FAILED_PRECONDITION if transfer.problem else Code.DEADLINE_EXCEEDED
            raise BlixardError(code, f"cannot transfer {reference} to {transfer.node}: {why}")
        image = await session.client.image(name, version=version)
        reply = ImageReply(image=image, changed=reply.changed)
    session.show_result(reply, _format_replica_nodes(reply, reference))


async def _follow(session: Session, name: str, version: str, node: str) -> None:
    """Follow transfers until interrupted: progress bars on a terminal, and a line per change."""
    reported: dict[tuple[str, str], tuple[TransferPhase, bool]] = {}
    updates = session.client.watch_image_transfers(name, version=version, node=node)
    with live_transfers(quiet=session.settings.quiet) as show:
        async with aclosing(updates) as items:
            async for item in items:
                show(item.transfers)
                for transfer in item.transfers:
                    progress = transfer.phase, transfer.lacking_bytes > 0
                    if reported.get((transfer.image, transfer.node)) != progress:
                        reported[transfer.image, transfer.node] = progress
                        session.show_result(transfer, _format_transfer(transfer))


def _format_transfer(transfer: ImageTransfer) -> str:
    why = f" ({transfer.problem or transfer.reason})" if transfer.problem or transfer.reason else ""
    return f"{transfer.image} to {transfer.node}: {transfer.phase.value}{why}"


def _warn_unreachable(session: Session, unreachable: tuple[str, ...]) -> None:
    if unreachable:
        session.print_warning(
            f"no response from {', '.join(unreachable)}: transfers to these nodes may be missing"
        )


def _format_replica_nodes(reply: ImageReply, reference: str) -> str:
    nodes = () if reply.image is None else reply.image.holders
    return f"{reference} is on {', '.join(nodes) or 'no node'}"


def _format_store(reply: ListVmImageCopiesReply) -> str:
    headers = ("IMAGES", "SIZE", "SINCE", "STATE", "WHY")
    rows = (
        (
            " ".join(replica.images),
            format_bytes(replica.allocated_bytes),
            format_time(replica.since_ms),
            "damaged" if replica.damaged else "ok",
            replica.reason or "evicted when space is needed",
        )
        for replica in reply.copies
    )
    used, free = format_bytes(reply.used_bytes), format_bytes(reply.free_bytes)
    return f"{table(headers, rows)} {reply.node}: {used} used, {free} free\n"


def _format_rules(rules: ImageRules) -> str:
    days, versions = rules.unused_days, rules.versions
    reasons = (
        f"after {days} days without a VM start" if days else "",
        f"when {versions} newer versions exist" if versions else "",
        "when space is needed",
    )
    return pairs(
        (
            ("replicas per image", str(rules.replicas)),
            ("predictive prefetch", "yes" if rules.predict else "no"),
            ("image streaming", "yes" if rules.streaming else "no"),
            ("evict spare replicas", "; ".join(filter(None, reasons))),
        )
    )
