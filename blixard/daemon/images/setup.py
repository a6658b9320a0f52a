"""Builds a node's image store, fetcher and scrubber from its settings."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

from blixard.config.settings import Settings
from blixard.images.formats.manifest import HashKind
from blixard.images.importing.check import Qcow2Checker
from blixard.images.remote.addresses import parse_networks
from blixard.images.remote.fetch import Downloader, DownloadLimits
from blixard.images.remote.ssh import SftpCredentials
from blixard.images.scrub import ImageScrubber
from blixard.images.store import ImageStore
from blixard.observability.metrics import Metrics
from blixard.security.http_proxy import HttpProxy
from blixard.security.sandbox import image_sandbox

MIB = 1024**2
GIB = 1024**3


def make_store(settings: Settings) -> ImageStore:
    """Create the store without opening it."""
    return ImageStore(
        Path(settings.p2p.image_cache_dir),
        max_bytes=settings.p2p.max_cache_size_gb * GIB,
        max_virtual_size_bytes=settings.images.max_virtual_size_gb * GIB,
        check_tables=Qcow2Checker(image_sandbox()),
        manifest_kind=HashKind.BLAKE3,
    )


def make_fetcher(settings: Settings, store: ImageStore) -> Downloader:
    """Create the fetcher that imports images from URLs."""
    images = settings.images
    return Downloader(
        store,
        allowed=parse_networks(images.allow_addresses),
        proxy=HttpProxy(images.proxy, images.proxy_user, images.proxy_password_file),
        concurrency=images.fetch_concurrency,
        limits=DownloadLimits(total_seconds=images.fetch_timeout_seconds),
        sftp=SftpCredentials(
            known_hosts_file=_optional_path(images.sftp_known_hosts_file),
            key_file=_optional_path(images.sftp_key_file),
        ),
    )


def make_scrubber(
    settings: Settings, store: ImageStore, metrics: Metrics, report: Callable[[], Awaitable[None]]
) -> ImageScrubber:
    """Create the scrubber that periodically verifies images.

    :param report: reports the health of this node's images to the cluster.
    """
    return ImageScrubber(
        store,
        interval_seconds=settings.images.scrub_interval_hours * 3600,
        bytes_per_second=settings.images.scrub_rate_mib * MIB,
        report=report,
        observe=metrics.image_scrub_bytes.inc,
    )


def _optional_path(text: str) -> Path | None:
    return Path(text) if text else None
