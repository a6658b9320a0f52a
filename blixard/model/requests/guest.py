"""Requests and replies of what goes on with a guest: console, display, programs and files."""

from __future__ import annotations

from blixard.model.base import Value


class ReadVmConsoleRequest(Value, frozen=True):
    """`tail_bytes` 0 means the whole log; `follow` keeps the stream open.

    `from_byte` in its place: where to begin in the newest file of the log, whose first byte is 1.
    """

    name: str = ""
    tail_bytes: int = 0
    follow: bool = False
    from_byte: int = 0


class ConsoleChunk(Value, frozen=True):
    """`moved_to`: the VM is on that node now, and what comes is from there. An item that says so
    has no data. `next_byte` is the `from_byte` with which a call would go on there.
    """

    data: bytes = b""
    moved_to: str = ""
    next_byte: int = 0


class ConsoleInput(Value, frozen=True):
    """The first of a call names the VM; `force` takes it over. The others carry `data` alone.

    `from_byte`: show first what was printed since then; as of ReadVmConsoleRequest.
    """

    name: str = ""
    force: bool = False
    data: bytes = b""
    from_byte: int = 0


class DisplayInput(Value, frozen=True):
    """The first of a call names the VM; the others carry `data` alone, in RFB."""

    name: str = ""
    data: bytes = b""


class DisplayChunk(Value, frozen=True):
    data: bytes = b""


class ExecInVmRequest(Value, frozen=True):
    """`command` is a program and its arguments; no shell reads them. `timeout_seconds` 0: 60.

    `environment` is added to PATH and HOME, which it may replace.
    """

    name: str = ""
    command: tuple[str, ...] = ()
    stdin: bytes = b""
    environment: dict[str, str] = {}
    timeout_seconds: int = 0


class ExecInVmReply(Value, frozen=True):
    """What was printed since the item before. The last item has `exited`, and how.

    `signal` is the number of the signal that ended the program, or 0. `truncated`: it was killed
    because it printed more than is taken.
    """

    stdout: bytes = b""
    stderr: bytes = b""
    exited: bool = False
    exit_code: int = 0
    signal: int = 0
    truncated: bool = False


class CopyToVmRequest(Value, frozen=True):
    """`mode` 0 means 0644. `size_bytes` and `sha256`, where given, bind what arrives.

    With `directory` in place of `path`, what arrives is a tar archive, and is unpacked there.
    """

    name: str = ""
    path: str = ""
    mode: int = 0
    size_bytes: int = 0
    sha256: str = ""
    directory: str = ""


class CopyToVmReply(Value, frozen=True):
    """`verified`: the guest computed the same `sha256` from its file."""

    size_bytes: int = 0
    mode: int = 0
    sha256: str = ""
    verified: bool = False


class CopyFromVmRequest(Value, frozen=True):
    """With `directory` in place of `path`, the file that comes is a tar archive of that."""

    name: str = ""
    path: str = ""
    directory: str = ""


class CopyFromVmReply(Value, frozen=True):
    """First the size and the mode, then bytes in order, then (`done`) the hash.

    `verified`: the guest computed the same `sha256` from its file.
    """

    size_bytes: int = 0
    mode: int = 0
    data: bytes = b""
    done: bool = False
    sha256: str = ""
    verified: bool = False
