"""Generates user-data for clients that do not have `blixard.cloud_init`, such as the web UI."""

from __future__ import annotations

import asyncio

from blixard.cloud_init import first_boot, passwords, public_keys
from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.services.base.context import CallContext


class UserDataService:
    """Handles one call at a time, because hashing a password is slow by design."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def build_user_data(
        self, ctx: CallContext, request: r.BuildUserDataRequest
    ) -> r.BuildUserDataReply:
        """Return the same user-data as the CLI and the Ansible module generate."""
        async with self._lock:
            return r.BuildUserDataReply(user_data=await asyncio.to_thread(_build, request))


def _build(request: r.BuildUserDataRequest) -> str:
    try:
        user = first_boot.user_name(request.user)
        keys = public_keys.read(request.ssh_keys) if request.ssh_keys else []
        hashed = request.password and passwords.hashed(request.password, request.salt_source)
    except first_boot.FirstBootError as error:
        raise invalid("user", str(error)) from None
    except public_keys.PublicKeyError as error:
        raise invalid("ssh_keys", str(error)) from None
    except passwords.PasswordError as error:
        raise invalid("password", str(error)) from None
    try:
        packages = first_boot.package_names(request.packages)
    except first_boot.FirstBootError as error:
        raise invalid("packages", str(error)) from None
    return first_boot.user_data("", keys, hashed, packages, user)
