"""Completes an interrupted switch to another cluster, or joins a cluster on the first start."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.config.settings import Settings
from blixard.config.text_files import read_text
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.daemon.data_directory import REQUEST_FILE
from blixard.daemon.joining import staging
from blixard.model.errors import BlixardError, Code
from blixard.security import enrolment

RETRY_SECONDS = 2.0

_log = structlog.get_logger(__name__)


async def join_at_startup(settings: Settings, on_status: Callable[[str], None]) -> None:
    """Bring the data directory into a consistent state before anything in it is opened.

    If the directory is empty and ``cluster.join`` is set, join that cluster. The listed members may
    start after this host, so the join is retried until one of them responds.

    :param on_status: receives a status message while waiting.
    :raises BlixardError: if the host cannot join or its files cannot be changed.
    """
    data_dir = Path(settings.node.data_dir)
    try:
        if await in_thread(lambda: staging.complete(data_dir)):
            _log.info("installed the staged files for the new cluster")
        if await in_thread(lambda: _is_first_start(data_dir)) and await in_thread(
            lambda: _should_join(settings)
        ):
            token = await in_thread(lambda: _read_token(Path(settings.cluster.join_token_file)))
            await _join(settings, token, on_status)
            # The members have reported any restore of etcd. A new member's report would count as a
            # second restore, and revoke the new tokens.
            await in_thread(lambda: (data_dir / REQUEST_FILE).unlink(missing_ok=True))
            await in_thread(lambda: staging.commit(data_dir))
            await in_thread(lambda: staging.complete(data_dir))
    except OSError as error:
        raise BlixardError(Code.UNAVAILABLE, f"cannot write to {data_dir}: {error}") from error


async def _join(settings: Settings, token: str, on_status: Callable[[str], None]) -> None:
    from blixard.daemon.joining.joiner import Joiner  # noqa: PLC0415 - rarely needed

    joiner, last_error = Joiner(settings, old_cluster_id=""), ""
    while True:
        try:
            await joiner.stage(settings.cluster.join, token)
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
            if last_error != error.message:
                _log.warning("failed to join the cluster, retrying", error=error.message)
            last_error = error.message
            on_status(
                f"joining {', '.join(settings.cluster.join) or 'through a relay'}: {last_error}"
            )
            await asyncio.sleep(RETRY_SECONDS)
        else:
            return


def _should_join(settings: Settings) -> bool:
    """Return whether to join a cluster on the first start.

    The host joins if ``cluster.join`` is set. Without that setting, the host can join through a
    relay (a server that forwards packets between nodes behind NAT), provided that the settings and
    the enrolment token each name a relay.
    """
    cluster = settings.cluster
    if cluster.join or not (cluster.join_token_file and settings.transport.iroh.relays):
        return bool(cluster.join)
    try:
        return bool(enrolment.parse(_read_token(Path(cluster.join_token_file))).relays)
    except BlixardError as error:
        _log.warning("bootstrapping a new cluster instead of joining", error=error.message)
        return False


def _is_first_start(data_dir: Path) -> bool:
    return state_of(data_dir / "raft") is DirectoryState.EMPTY and not (data_dir / "pki").exists()


def _read_token(path: Path) -> str:
    try:
        return read_text(path).strip()
    except (OSError, ValueError) as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"cannot read the enrolment token: {error}",
            field="cluster.join_token_file",
        ) from error
