"""Provides shell completion, by querying the daemon for names.

After an error, completion silently offers nothing, because an error message would be printed into
the user's command line.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING

import typer

from blixard.cli.base import preload
from blixard.model.errors import BlixardError

if TYPE_CHECKING:
    from blixard.client.aio import AsyncClient

TIMEOUT_SECONDS = 2.0


def vm_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return the VM names that start with `incomplete`."""

    async def names(client: AsyncClient) -> list[str]:
        return [vm.spec.name for vm in await client.list_vms()]

    return _suggest(ctx, incomplete, names)


def snapshot_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return the matching snapshot names of the VM that is named earlier on the command line."""
    vm = str(ctx.params.get("name") or "")

    async def names(client: AsyncClient) -> list[str]:
        return [snapshot.name for snapshot in (await client.snapshots(vm)).snapshots] if vm else []

    return _suggest(ctx, incomplete, names)


def image_references(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return the image references (NAME:VERSION) that start with `incomplete`."""

    async def names(client: AsyncClient) -> list[str]:
        return [f"{image.name}:{image.version}" for image in await client.images()]

    return _suggest(ctx, incomplete, names)


def pool_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return the names of the storage pools that start with `incomplete`."""

    async def names(client: AsyncClient) -> list[str]:
        return [pool.spec.name for pool in await client.pools()]

    return _suggest(ctx, incomplete, names)


def volume_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return the volume names that start with `incomplete`."""

    async def names(client: AsyncClient) -> list[str]:
        return [volume.name for volume in await client.volumes()]

    return _suggest(ctx, incomplete, names)


def network_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return the names of the cluster networks that start with `incomplete`."""

    async def names(client: AsyncClient) -> list[str]:
        return [network.spec.name for network in await client.networks()]

    return _suggest(ctx, incomplete, names)


def node_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return the node names that start with `incomplete`."""

    async def names(client: AsyncClient) -> list[str]:
        return [node.name for node in (await client.nodes()).nodes]

    return _suggest(ctx, incomplete, names)


def operation_ids(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return the IDs of running operations that start with `incomplete`."""

    async def names(client: AsyncClient) -> list[str]:
        return [operation.id for operation in await client.operations(running=True)]

    return _suggest(ctx, incomplete, names)


def _suggest(
    ctx: typer.Context,
    incomplete: str,
    names: Callable[[AsyncClient], Awaitable[list[str]]],
) -> list[str]:
    try:
        candidates = asyncio.run(_fetch_names(client_arguments(ctx, os.environ), names))
    except (BlixardError, TimeoutError):
        return []
    return sorted(name for name in candidates if name.startswith(incomplete))


def client_arguments(ctx: typer.Context, environment: Mapping[str, str]) -> dict[str, str]:
    """Return the client's arguments from the command line, falling back to `environment`."""
    from blixard.client.address import DEFAULT_ENDPOINT, ENVIRONMENT  # noqa: PLC0415 - slow

    def option_value(name: str) -> str:
        given = ctx.params.get(name) or ctx.find_root().params.get(name)
        return str(given or environment.get(ENVIRONMENT[name], ""))

    arguments = {name: option_value(name) for name in ENVIRONMENT}
    return arguments | {"endpoint": arguments["endpoint"] or DEFAULT_ENDPOINT}


async def _fetch_names(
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
        timeout=TIMEOUT_SECONDS,
        retry=RetryPolicy(attempts=1),
        members=False,
    )
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            return await names(client)
    finally:
        await client.close()
