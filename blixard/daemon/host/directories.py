"""Creates the configured directories before anything is opened in them."""

from __future__ import annotations

import errno
from pathlib import Path

from blixard.config.settings import Settings
from blixard.hypervisor.host.layout import Layout
from blixard.images.blobs.layout import make_traversable
from blixard.model.errors import BlixardError, Code

_READ_ONLY_REMEDY = (
    "the systemd unit or a mount prevents writing there: create the directory yourself (mkdir "
    "-p), then run sudo systemctl edit blixardd and add under [Service]: ReadWritePaths={}"
)


def create_directories(settings: Settings) -> None:
    """Create the disk and image directories, and allow QEMU's user to traverse them. Blocking.

    :raises BlixardError: FAILED_PRECONDITION with the directory and the remedy.
    """
    data, images = Path(settings.node.data_dir), Path(settings.p2p.image_cache_dir)
    for setting, directory in (
        ("node.data_dir", data),
        ("node.data_dir", Layout(data).vms),
        ("p2p.image_cache_dir", images),
    ):
        try:
            make_traversable(directory)
        except OSError as error:
            remedy = (
                f"; {_READ_ONLY_REMEDY.format(directory)}" if error.errno == errno.EROFS else ""
            )
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot create the directory {directory}: {error.strerror}{remedy}",
                field=setting,
            ) from error
