"""Gathers and packs a support archive.

The daemon does this for the web UI and for Ansible. The CLI does it in its own process, because
``blixard support`` must also work while the daemon is down.
"""

from __future__ import annotations

import asyncio
import io
import tarfile
import time
from collections.abc import Awaitable, Iterable, Mapping
from typing import TYPE_CHECKING, Protocol
from urllib.parse import quote

import msgspec

from blixard import __version__
from blixard.model.errors import BlixardError
from blixard.observability.diagnostics import PROGRAM_TIMEOUT_SECONDS
from blixard.observability.redaction import redact_text

if TYPE_CHECKING:
    from blixard.model.requests import NodeDiagnostics

NODES_AT_ONCE = 16
CALL_TIMEOUT_SECONDS = PROGRAM_TIMEOUT_SECONDS + 15


class Source(Protocol):
    """The API calls that fill an archive. Each call ends within `CALL_TIMEOUT_SECONDS`."""

    async def node_diagnostics(self, name: str) -> NodeDiagnostics: ...
    async def problems(self) -> object: ...
    async def members(self) -> object: ...


class SupportArchive:
    """The files by path, and the reason for each missing file or directory."""

    def __init__(self) -> None:
        self.name = time.strftime("blixard-support-%Y%m%dT%H%M%SZ", time.gmtime())
        self.file_name = f"{self.name}.tar.gz"
        self.files: dict[str, str] = {}
        self.missing: dict[str, str] = {}
        self.nodes: list[str] = []

    def add_host(self, directory: str, files: Mapping[str, str], errors: Mapping[str, str]) -> None:
        """Add a host's files below `directory`."""
        # Quoting keeps a file name that a node has sent from leaving the node's directory.
        self.files |= {f"{directory}/{quote(name, safe='')}": text for name, text in files.items()}
        self.missing |= {f"{directory}/{name}": reason for name, reason in errors.items()}

    async def add_node(self, source: Source, name: str = "") -> set[str]:
        """Add a node's diagnostics, and return the names of the other members."""
        reply = await source.node_diagnostics(name)
        self.nodes.append(reply.node)
        self.add_host(f"nodes/{quote(reply.node, safe='')}", reply.files, reply.errors)
        return set(reply.members) - {reply.node}

    async def add_cluster(self, source: Source, other_nodes: Iterable[str]) -> None:
        """Add the problems, the members and the given nodes. Failures are recorded in `missing`."""
        slots = asyncio.Semaphore(NODES_AT_ONCE)

        async def add_other_node(name: str) -> None:
            try:
                async with slots:
                    await self.add_node(source, name)
            except BlixardError as error:
                self.missing[f"nodes/{name}"] = error.message

        await asyncio.gather(
            self._add_reply("problems.json", source.problems()),
            self._add_reply("members.json", source.members()),
            *map(add_other_node, other_nodes),
        )

    async def _add_reply(self, path: str, call: Awaitable[object]) -> None:
        try:
            self.files[path] = _as_json(await call)
        except BlixardError as error:
            self.missing[path] = error.message

    def warnings(self) -> tuple[str, ...]:
        """Return a message for each missing part."""
        return tuple(
            f"the archive lacks {part}: {reason}" for part, reason in sorted(self.missing.items())
        )

    def summary(self) -> dict[str, object]:
        """Return the content of ``summary.json``."""
        return {"client_version": __version__, "nodes": sorted(self.nodes), "missing": self.missing}

    def pack(self) -> bytes:
        """Return a compressed tar file that has the redacted files in one directory."""
        files = self.files | {"summary.json": _as_json(self.summary())}
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w:gz") as tar:
            for path, text in sorted(files.items()):
                content = redact_text(text).encode()
                entry = tarfile.TarInfo(f"{self.name}/{path}")
                entry.size, entry.mode, entry.mtime = len(content), 0o600, int(time.time())
                tar.addfile(entry, io.BytesIO(content))
        return packed.getvalue()


def _as_json(value: object) -> str:
    return msgspec.json.format(msgspec.json.encode(value), indent=2).decode() + "\n"
