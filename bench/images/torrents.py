"""Builds torrents (BEP 3). `python -m bench.images.torrents` runs a tracker with fixed peers."""

from __future__ import annotations

import hashlib
import socket
import struct
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PIECE_BYTES = 256 << 10


def bencode(value: int | bytes | str | dict[str, object]) -> bytes:
    """Encode a value in the bencode format of torrents and trackers."""
    match value:
        case int():
            return b"i%de" % value
        case str():
            return bencode(value.encode())
        case bytes():
            return b"%d:%b" % (len(value), value)
        case _:
            inside = b"".join(bencode(key) + bencode(item) for key, item in sorted(value.items()))  # type: ignore[arg-type]
            return b"d" + inside + b"e"


def make_torrent(file: Path, announce: str) -> bytes:
    """Return the torrent for one file."""
    with file.open("rb") as opened:
        hashes = b"".join(
            hashlib.sha1(piece).digest() for piece in iter(lambda: opened.read(PIECE_BYTES), b"")
        )
    info: dict[str, object] = {
        "length": file.stat().st_size,
        "name": file.name,
        "piece length": PIECE_BYTES,
        "pieces": hashes,
    }
    return bencode({"announce": announce, "info": info})


def main(peers: list[str]) -> None:
    """Answer announces with the peers, given as ADDRESS:PORT, on port 8000."""
    compact = b""
    for peer in peers:
        address, port = peer.split(":")
        compact += socket.inet_aton(address) + struct.pack(">H", int(port))
    reply = bencode({"interval": 5, "min interval": 1, "peers": compact})

    class Tracker(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Length", str(len(reply)))
            self.end_headers()
            self.wfile.write(reply)

    ThreadingHTTPServer(("", 8000), Tracker).serve_forever()


if __name__ == "__main__":
    main(sys.argv[1:])
