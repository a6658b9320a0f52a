"""A web server for casync and zsync, with single and multiple ranges (RFC 9110)."""

from __future__ import annotations

import contextlib
import functools
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

_RANGE = re.compile(r"(\d+)-(\d*)")
_BOUNDARY = "part-of-file"


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def __init__(self, root: Path, *arguments: object) -> None:
        self._root = root
        super().__init__(*arguments)  # type: ignore[arg-type]  # passed through from the server

    def do_GET(self) -> None:
        """Send a file under the root, or the requested ranges."""
        path = self._root / self.path.strip("/")
        if not path.is_file():
            self.send_error(404)
            return
        size = path.stat().st_size
        ranges = [
            (int(first), min(int(last) if last else size - 1, size - 1))
            for first, last in _RANGE.findall(self.headers.get("Range", ""))
        ]
        with path.open("rb") as file:

            def part(first: int, last: int) -> bytes:
                file.seek(first)
                return file.read(last - first + 1)

            if len(ranges) <= 1:
                first, last = ranges[0] if ranges else (0, size - 1)
                self.send_response(206 if ranges else 200)
                self.send_header("Content-Range", f"bytes {first}-{last}/{size}")
                body = part(first, last)
            else:
                self.send_response(206)
                self.send_header("Content-Type", f"multipart/byteranges; boundary={_BOUNDARY}")
                body = b"".join(
                    f"\r\n--{_BOUNDARY}\r\nContent-Type: application/octet-stream\r\n"
                    f"Content-Range: bytes {first}-{last}/{size}\r\n\r\n".encode()
                    + part(first, last)
                    for first, last in ranges
                )
                body += f"\r\n--{_BOUNDARY}--\r\n".encode()
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *arguments: object) -> None:  # noqa: A002 - the base class's name
        """Suppress request logging."""


@contextlib.contextmanager
def serve_directory(root: Path) -> Iterator[str]:
    """Serve a directory on loopback for the duration of the block, and yield its URL."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(_Handler, root))
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_address[1]}"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()
