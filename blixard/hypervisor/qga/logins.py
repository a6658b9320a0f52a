"""Changes the SSH keys and passwords of a guest's users.

The agent's own commands also work where it may not run programs, as in the Red Hat family.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from blixard.hypervisor.qga.session import AgentRefusedError, AgentSession, encode_base64

_KEYS_PER_MESSAGE = 16
"""Even the longest RSA keys then stay below the size limit of a message."""
_MISSING = ("No such file or directory", "failed to get passwd entry")


class _KeysReply(msgspec.Struct, frozen=True):
    keys: tuple[str, ...]


async def read_keys(session: AgentSession, user: str) -> tuple[str, ...]:
    """Implement GuestAgentBackend.read_ssh_keys."""
    try:
        reply = await session.execute(
            "guest-ssh-get-authorized-keys", {"username": user}, _KeysReply
        )
    except AgentRefusedError as refused:
        if any(text in refused.agent_message for text in _MISSING):
            return ()
        raise
    return reply.keys


async def change_keys(
    session: AgentSession, user: str, add: Sequence[str], remove: Sequence[str]
) -> None:
    """Implement GuestAgentBackend.change_ssh_keys."""
    for verb, lines in (("add", add), ("remove", remove)):
        for start in range(0, len(lines), _KEYS_PER_MESSAGE):
            arguments = {"username": user, "keys": lines[start : start + _KEYS_PER_MESSAGE]}
            await session.execute(f"guest-ssh-{verb}-authorized-keys", arguments, dict[str, Any])


async def set_password(session: AgentSession, user: str, password: str, *, is_hash: bool) -> None:
    """Implement GuestAgentBackend.set_password."""
    arguments = {"username": user, "password": encode_base64(password.encode()), "crypted": is_hash}
    await session.execute("guest-set-user-password", arguments, dict[str, Any])
