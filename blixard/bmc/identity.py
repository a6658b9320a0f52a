"""Reads the UUID and serial number of a host, from the host itself and from a BMC."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from uuid import UUID

import aiohttp
import msgspec

from blixard.bmc import ipmi
from blixard.bmc.login import Login
from blixard.model.replicated.bmc import FenceAgent
from blixard.security.tls import foreign_server_context

TIMEOUT_SECONDS = 20.0
DMI_DIRECTORY = Path("/sys/class/dmi/id")
_RESPONSE_BYTES_MAX = 1 << 20
_PLACEHOLDER = re.compile(
    r"(.)(\1|-)*|0?123456789?0?|none|n/?a|unknown|default string|not .*|to be filled.*"
    r"|.*serial number|03000200-0400-0500-0006-000700080009|00020003-0004-0005-0006-000700080009"
)
"""Values that firmware reports if the manufacturer has set no ID. Many hosts share these values."""


class _ComputerSystem(msgspec.Struct):
    uuid: str | None = msgspec.field(default=None, name="UUID")
    serial_number: str | None = msgspec.field(default=None, name="SerialNumber")


def host_ids(configured: str, dmi_directory: Path = DMI_DIRECTORY) -> tuple[str, ...]:
    """Return this host's IDs, the UUID first. Blocking.

    :param configured: the setting ``node.hardware_id``, which replaces the firmware's IDs.
    """
    if configured:
        return usable_ids([configured])
    values = []
    for name in ("product_uuid", "product_serial"):
        with suppress(OSError):
            values.append((dmi_directory / name).read_text(errors="replace"))
    return usable_ids(values)


async def bmc_ids(login: Login) -> tuple[str, ...]:
    """Return the IDs of the host that the BMC controls. A BMC also answers for a host that is off.

    :raises BlixardError: UNAVAILABLE if the BMC does not respond or rejects the login.
    """
    if login.settings.agent is FenceAgent.IPMILAN:
        return usable_ids(await ipmi.read_ids(login, TIMEOUT_SECONDS))
    return usable_ids(await _redfish_ids(login))


def usable_ids(values: Iterable[str]) -> tuple[str, ...]:
    """Return the values in lower case, without placeholders and unprintable values."""
    ids = (value.strip().lower() for value in values)
    return tuple(
        value
        for value in ids
        if 0 < len(value) <= 64 and value.isprintable() and not _PLACEHOLDER.fullmatch(value)
    )


def matching_id(own_ids: Iterable[str], reported_ids: Collection[str]) -> str:
    """Return the first of the host's own IDs that the BMC has reported, or ''."""
    return next((own for own in own_ids if not _spellings(own).isdisjoint(reported_ids)), "")


def _spellings(value: str) -> set[str]:
    """Return an ID in each byte order that firmware uses for a UUID: RFC 4122, SMBIOS and IPMI."""
    try:
        uuid = UUID(value)
    except ValueError:
        return {value}
    orders = (uuid.bytes, uuid.bytes_le, uuid.bytes[::-1], uuid.bytes_le[::-1])
    return {value, *(str(UUID(bytes=order)) for order in orders)}


async def _redfish_ids(login: Login) -> list[str]:
    settings = login.settings
    url = f"https://{login.url_host}:{login.port}{settings.system_uri}"
    try:
        tls = await asyncio.to_thread(foreign_server_context, settings.ca_certificate)
        async with (
            asyncio.timeout(TIMEOUT_SECONDS),
            aiohttp.request(
                "GET",
                url,
                headers={
                    "Accept": "application/json",
                    "Authorization": aiohttp.encode_basic_auth(settings.username, login.password),
                },
                ssl=False if settings.insecure else tls,
                allow_redirects=False,
            ) as response,
        ):
            if response.status != 200:
                raise login.error(f"HTTP status {response.status} for {settings.system_uri}")
            body = bytearray()
            while len(body) < _RESPONSE_BYTES_MAX and (part := await response.content.readany()):
                body += part
        system = msgspec.json.decode(body, type=_ComputerSystem)
    except TimeoutError:
        raise login.error(f"no response within {TIMEOUT_SECONDS:g} s") from None
    except (aiohttp.ClientError, OSError, ValueError, msgspec.DecodeError) as error:
        raise login.error(str(error)) from error
    return [system.uuid or "", system.serial_number or ""]
