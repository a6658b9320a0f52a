"""A simulated guest agent whose replies the test controls."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import msgspec

from blixard.hypervisor.qga import scripts
from blixard.hypervisor.qga.session import parse_reply
from blixard.model.errors import BlixardError

T = TypeVar("T")
Answer = Callable[[Mapping[str, Any]], Any]

SCRIPTS = (
    "CREATE_STDIO_FILES",
    "RUN",
    "CLEAN_UP",
    "PREPARE_WRITE",
    "FINISH_WRITE",
    "STAT",
    "HASH",
    "SET_CLOCK",
)
NAMES = {getattr(scripts, name): name for name in SCRIPTS}


class ScriptedAgent:
    """A guest agent connection with `answers` keyed by agent command or by script name.

    An answer that is an error is raised. Without an answer, the call succeeds: scripts exit with 0
    and print nothing, writes are accepted, and files read as empty.
    """

    name = "web1"

    def __init__(self, **answers: Answer | object) -> None:
        self.answers = answers
        self.calls: list[tuple[str, Mapping[str, Any]]] = []
        self._pid = 100
        self._exit_statuses: dict[int, Any] = {}

    async def execute(self, command: str, arguments: Mapping[str, Any], reply_type: type[T]) -> T:
        await asyncio.sleep(0)
        reply = self._reply(command, arguments)
        if isinstance(reply, BlixardError):
            raise reply
        text = reply if isinstance(reply, str) else msgspec.json.encode({"return": reply}).decode()
        return parse_reply(self.name, command, text, reply_type)

    def scripts(self) -> list[str]:
        """The scripts that were run, in order."""
        return [name for name, _ in self.calls if name in NAMES.values()]

    def _reply(self, command: str, arguments: Mapping[str, Any]) -> Any:
        if command == "guest-exec":
            script = NAMES[arguments["arg"][1]]
            self.calls.append((script, arguments))
            self._pid += 1
            self._exit_statuses[self._pid] = self._answer(script, arguments, exited())
            if "guest-exec" not in self.answers:
                return {"pid": self._pid}
        else:
            self.calls.append((command, arguments))
        if command in self.answers:
            return self._answer(command, arguments, None)
        if command == "guest-exec-status":
            return self._exit_statuses[arguments["pid"]]
        if command == "guest-file-write":
            return {"count": len(base64.b64decode(arguments["buf-b64"])), "eof": False}
        if command == "guest-file-read":
            return {"count": 0, "buf-b64": "", "eof": True}
        return 1000 if command == "guest-file-open" else {}

    def _answer(self, key: str, arguments: Mapping[str, Any], default: Any) -> Any:
        found = self.answers.get(key, default)
        return found(arguments) if callable(found) else found


def exited(code: int = 0, out: str = "", err: str = "", **fields: Any) -> dict[str, Any]:
    """Build the guest-exec-status reply for a program that has exited."""
    return {
        "exited": True,
        "exitcode": code,
        "out-data": base64.b64encode(out.encode()).decode(),
        "err-data": base64.b64encode(err.encode()).decode(),
        **fields,
    }
