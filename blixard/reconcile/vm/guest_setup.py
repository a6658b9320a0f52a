"""Asks a guest how far cloud-init has come, and which users get the default user's keys."""

from __future__ import annotations

from contextlib import aclosing

import msgspec

from blixard.hypervisor.contract.agent import GuestAgentBackend
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.logins import Accounts

_STATUS_PATH = "/run/cloud-init/status.json"
_CONFIG_PATH = "/run/cloud-init/combined-cloud-config.json"
_FILE_BYTES_MAX = 4 << 20


async def is_setting_up_users(backend: GuestAgentBackend, uuid: str) -> bool:
    """Return whether cloud-init may still write the keys and the password of its seed."""
    stage = _find(await _read_json(backend, uuid, _STATUS_PATH), "v1", "modules-config")
    return stage is not None and _find(stage, "finished") is None


async def with_image_defaults(
    backend: GuestAgentBackend, uuid: str, accounts: Accounts
) -> Accounts:
    """Fill in what the user-data has left to the image, as far as the guest tells."""
    config = await _read_json(backend, uuid, _CONFIG_PATH)
    name = _find(config, "system_info", "default_user", "name")
    root_has_keys = accounts.root_has_keys
    return Accounts(
        accounts.users,
        accounts.default_user or (name if isinstance(name, str) else ""),
        _find(config, "disable_root") is False if root_has_keys is None else root_has_keys,
    )


def _find(data: object, *path: str) -> object:
    for key in path:
        data = data.get(key) if isinstance(data, dict) else None
    return data


async def _read_json(backend: GuestAgentBackend, uuid: str, path: str) -> object:
    """Return None if the file is missing or unusable, or if the agent may not read files."""
    content = bytearray()
    try:
        async with aclosing(backend.read_from_guest(uuid, path)) as parts:
            async for part in parts:
                if isinstance(part, bytes):
                    content += part
                elif part.size_bytes > _FILE_BYTES_MAX:
                    return None
        return msgspec.json.decode(content)
    except BlixardError as error:
        if error.code in {Code.NOT_FOUND, Code.FAILED_PRECONDITION}:
            return None
        raise
    except (ValueError, RecursionError):
        return None
