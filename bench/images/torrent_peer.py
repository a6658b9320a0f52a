"""Runs one libtorrent peer: `python -m bench.images.torrent_peer TORRENT DIRECTORY DONE`."""

from __future__ import annotations

import sys
import time
from pathlib import Path

import libtorrent

PORT = 6881


def main(torrent: str, directory: str, done: str) -> None:
    """Download a torrent, create the file DONE when complete, and keep seeding."""
    session = libtorrent.session(
        {
            "listen_interfaces": f"0.0.0.0:{PORT}",
            "enable_dht": False,
            "enable_lsd": False,
            "enable_upnp": False,
            "enable_natpmp": False,
        }
    )
    wanted = libtorrent.add_torrent_params()
    wanted.ti = libtorrent.torrent_info(torrent)
    wanted.save_path = directory
    handle = session.add_torrent(wanted)
    while not handle.status().is_seeding:
        time.sleep(0.02)
    Path(done).touch()
    while True:
        time.sleep(60)


if __name__ == "__main__":
    main(*sys.argv[1:])
