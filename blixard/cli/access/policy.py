"""``blixard policy``: manages Cedar authorization policies."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import text_file
from blixard.model.governing import Policy

app = typer.Typer(help="Say in Cedar who may do what, beside the roles.")

File = Annotated[
    str,
    typer.Argument(
        parser=text_file, metavar="FILE", help="Policies in Cedar; - is standard input."
    ),
]
Name = Annotated[str, typer.Argument(metavar="NAME", help="As blixard policy list shows.")]


@command(app, "list")
async def list_(session: Session) -> None:
    """Write the policies that calls are judged by: the default set, then your own."""
    policies = await session.client.policies()
    names = [policy.name for policy in policies]
    session.show_list(policies, names, lambda: "\n".join(map(_shown, policies)))


@command(app, "set")
async def set_(session: Session, name: Name, file: File) -> None:
    """Keep policies under a name, in place of what it had. They count at once, on every node.

    No policy binds who comes by a node's Unix socket: there a mistake can be mended.
    """
    reply = await session.client.set_policy(name, file)
    session.result(reply, f"policy {name} is {'set' if reply.changed else 'as it was'}")


@command(app, "delete", asks="Delete policy {name}")
async def delete(session: Session, name: Name) -> None:
    """Delete policies of your own. The default set stays."""
    await session.client.delete_policy(name)
    session.result({"name": name}, f"policy {name} is deleted")


@command(app, "check")
async def check(session: Session, file: File) -> None:
    """Say whether policies would be taken, and change nothing."""
    count = await session.client.check_policy(file)
    session.result({"policies": count}, f"good: {count} {'policy' if count == 1 else 'policies'}")


def _shown(policy: Policy) -> str:
    origin = "comes with Blixard" if policy.built_in else "your own"
    return f"// {policy.name}: {origin}\n{policy.text.rstrip()}\n"
