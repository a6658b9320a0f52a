"""Names for the shell to complete, asked of the daemon while a person waits for a key.

Whatever goes wrong means no suggestions: an error message would end up in the command line.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING

import typer

from blixard.cli import preload
from blixard.model.errors import BlixardError

if TYPE_CHECKING:
    from blixard.client.aio import AsyncClient

ANSWER_SECONDS = 2.0


def vm_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """The VMs whose names begin so."""

    async def names(client: AsyncClient) -> list[str]:
        return [vm.spec.name for vm in await client.list_vms()]

    return _suggest(ctx, incomplete, names)


def snapshot_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """The snapshots of the VM named before whose names begin so."""
    vm = str(ctx.params.get("name") or "")

    async def names(client: AsyncClient) -> list[str]:
        return [one.name for one in (await client.snapshots(vm)).snapshots] if vm else []

    return _suggest(ctx, incomplete, names)


def image_references(ctx: typer.Context, incomplete: str) -> list[str]:
    """The images, as NAME:VERSION, whose references begin so."""

    async def names(client: AsyncClient) -> list[str]:
        return [f"{image.name}:{image.version}" for image in await client.images()]

    return _suggest(ctx, incomplete, names)


def volume_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """The volumes whose names begin so."""

    async def names(client: AsyncClient) -> list[str]:
        return [volume.name for volume in await client.volumes()]

    return _suggest(ctx, incomplete, names)


def node_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """The nodes whose names begin so."""

    async def names(client: AsyncClient) -> list[str]:
        return [node.name for node in (await client.nodes()).nodes]

    return _suggest(ctx, incomplete, names)


def operation_ids(ctx: typer.Context, incomplete: str) -> list[str]:
    """The operations that are not over and whose ids begin so."""

    async def names(client: AsyncClient) -> list[str]:
        return [one.id for one in await client.operations(running=True)]

    return _suggest(ctx, incomplete, names)


def _suggest(
    ctx: typer.Context,
    incomplete: str,
    names: Callable[[AsyncClient], Awaitable[list[str]]],
) -> list[str]:
    try:
        found = asyncio.run(_ask(where(ctx, os.environ), names))
    except (BlixardError, TimeoutError):
        return []
    return sorted(name for name in found if name.startswith(incomplete))


def where(ctx: typer.Context, environment: Mapping[str, str]) -> dict[str, str]:
    """The client's arguments: the command line's, before or after the command, or else these."""
    from blixard.client.address import DEFAULT_ENDPOINT, ENVIRONMENT  # noqa: PLC0415 - slow

    def said(name: str) -> str:
        given = ctx.params.get(name) or ctx.find_root().params.get(name)
        return str(given or environment.get(ENVIRONMENT[name], ""))

    found = {name: said(name) for name in ENVIRONMENT}
    return found | {"endpoint": found["endpoint"] or DEFAULT_ENDPOINT}


async def _ask(
    arguments: dict[str, str], names: Callable[[AsyncClient], Awaitable[list[str]]]
) -> list[str]:
    from blixard.client.aio import AsyncClient  # noqa: PLC0415 - slow
    from blixard.client.retry import RetryPolicy  # noqa: PLC0415

    preload.aiohttp()
    client = AsyncClient(
        arguments["endpoint"],
        token=arguments["token"],
        ca_file=arguments["ca_file"],
        cert_file=arguments["cert_file"],
        timeout=ANSWER_SECONDS,
        retry=RetryPolicy(attempts=1),
        members=False,
    )
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            return await names(client)
    finally:
        await client.close()
