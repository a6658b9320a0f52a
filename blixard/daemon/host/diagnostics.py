"""Collects this node's part of a support archive."""

from __future__ import annotations

import asyncio
from functools import reduce

import msgspec

from blixard.config.keys import KEYS, to_toml
from blixard.config.settings import Settings
from blixard.observability.diagnostics import Diagnostics, add_qemu_logs, collect_host, doctor_json
from blixard.observability.failed_requests import recent_failures
from blixard.observability.logging import recent_log
from blixard.observability.redaction import redact


class DiagnosticsCollector:
    """Runs one collection at a time, because each collection starts several processes."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._lock = asyncio.Lock()

    async def collect(self, vm_names: tuple[str, ...]) -> Diagnostics:
        """Return the host's files, with the daemon's settings and log, and QEMU's logs."""
        settings = _changed_settings(self._settings)
        endpoint = f"unix://{self._settings.transport.http.unix_socket}"
        async with self._lock:
            collected = await collect_host(endpoint, _as_toml(settings))
        redacted = {name: redact(value) for name, value in settings.items()}
        collected.add("settings.toml", _as_toml(redacted))
        await asyncio.to_thread(collected.add, "daemon.log", recent_log())
        collected.add("failed-requests.jsonl", recent_failures())
        await add_qemu_logs(collected, vm_names)
        return collected

    async def run_doctor(self) -> str:
        """Return doctor's findings for the daemon's settings, as JSON."""
        endpoint = f"unix://{self._settings.transport.http.unix_socket}"
        return await doctor_json(endpoint, _as_toml(_changed_settings(self._settings)))


def _changed_settings(settings: Settings) -> dict[str, object]:
    """Return the values that differ from their defaults, by dotted key."""
    tables = msgspec.json.decode(msgspec.json.encode(settings))
    values = {name: reduce(dict.__getitem__, key.path, tables) for name, key in KEYS.items()}
    return {name: value for name, value in values.items() if value != KEYS[name].default}


def _as_toml(settings: dict[str, object]) -> str:
    return "".join(f"{name} = {to_toml(value)}\n" for name, value in settings.items())
