"""``blixard policy``: manages Cedar authorization policies."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import text_file
from blixard.model.governing import Policy

File = Annotated[
    str,
    typer.Argument(
        parser=text_file, metavar="FILE", help="File of Cedar policies. Use - for standard input."
    ),
]
Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the policy, as in 'blixard policy list'.")
]


@command("policy list", watchable=True)
async def list_(session: Session) -> None:
    """Print the built-in and custom policies.

    Examples:
        blixard policy list
    """
    policies = await session.client.policies()
    names = [policy.name for policy in policies]
    session.show_list(policies, names, lambda: "\n".join(map(_format_policy, policies)))


@command("policy set")
async def set_(session: Session, name: Name, file: File) -> None:
    """Create or replace a custom policy.

    The policy takes effect immediately on every node. On a node's Unix socket, policies apply only
    to a caller with a token. A policy that locks out all administrators is therefore accepted only
    there, without a token, where you can also change it again.

    Examples:
        blixard policy set night night.cedar
    """
    reply = await session.client.set_policy(name, file)
    session.show_result(reply, f"policy {name} is {'set' if reply.changed else 'unchanged'}")


@command("policy delete", prompt="Delete policy {name}")
async def delete(session: Session, name: Name) -> None:
    """Delete a custom policy.

    The built-in policies cannot be deleted.

    Examples:
        blixard policy delete night --yes
    """
    await session.client.delete_policy(name)
    session.show_result({"name": name}, f"policy {name} is deleted")


@command("policy check")
async def check(session: Session, file: File) -> None:
    """Validate a policy file without applying it.

    Examples:
        blixard policy check night.cedar
    """
    count = await session.client.check_policy(file)
    session.show_result(
        {"policies": count}, f"valid: {count} {'policy' if count == 1 else 'policies'}"
    )


def _format_policy(policy: Policy) -> str:
    origin = "built in" if policy.built_in else "custom"
    return f"// {policy.name}: {origin}\n{policy.text.rstrip()}\n"
