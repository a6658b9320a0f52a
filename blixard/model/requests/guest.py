"""Requests and replies for guest access: console, display, command execution and file copy."""

from __future__ import annotations

from blixard.model.base import Value


class ReadVmConsoleRequest(Value, frozen=True):
    """`tail_bytes` 0 reads the complete log. `follow` keeps the stream open.

    If `from_byte` is given, it is used instead of `tail_bytes`. It is the 1-based start position in
    the newest log file.
    """

    name: str = ""
    tail_bytes: int = 0
    follow: bool = False
    from_byte: int = 0


class ConsoleChunk(Value, frozen=True):
    """Console output, or a notice that the VM has migrated.

    A notice has no data, and `moved_to` is the node that provides the output from then on. To
    continue on that node, make a new call with `next_byte` as its `from_byte`.
    """

    data: bytes = b""
    moved_to: str = ""
    next_byte: int = 0


class ConsoleInput(Value, frozen=True):
    """Console input. The first message names the VM; later messages carry only `data`.

    `force` takes over an existing session. `from_byte` first replays the output from that 1-based
    position in the newest log file.
    """

    name: str = ""
    force: bool = False
    data: bytes = b""
    from_byte: int = 0


class DisplayInput(Value, frozen=True):
    """Display input. The first message names the VM; later messages carry only RFB `data`."""

    name: str = ""
    data: bytes = b""


class DisplayChunk(Value, frozen=True):
    data: bytes = b""


class ExecInVmRequest(Value, frozen=True):
    """`command` is a program and its arguments, run without a shell. `timeout_seconds` 0 means 60.

    The program gets the variables PATH and HOME. `environment` adds further variables, and may
    override those two.
    """

    name: str = ""
    command: tuple[str, ...] = ()
    stdin: bytes = b""
    environment: dict[str, str] = {}
    timeout_seconds: int = 0


class ExecInVmReply(Value, frozen=True):
    """The output since the previous item. The last item has `exited` and the exit status.

    `signal` is the signal that ended the program, or 0. `truncated` means that the program was
    killed because it exceeded the output limit.
    """

    stdout: bytes = b""
    stderr: bytes = b""
    exited: bool = False
    exit_code: int = 0
    signal: int = 0
    truncated: bool = False


class CopyToVmRequest(Value, frozen=True):
    """`mode` 0 means 0644. The data must match `size_bytes` and `sha256`, if they are given.

    With `directory` instead of `path`, the data is a tar archive that is unpacked there.
    """

    name: str = ""
    path: str = ""
    mode: int = 0
    size_bytes: int = 0
    sha256: str = ""
    directory: str = ""


class CopyToVmReply(Value, frozen=True):
    """`verified` means that the guest computed the same `sha256` from its file."""

    size_bytes: int = 0
    mode: int = 0
    sha256: str = ""
    verified: bool = False


class CopyFromVmRequest(Value, frozen=True):
    """With `directory` instead of `path`, the reply is a tar archive of that directory."""

    name: str = ""
    path: str = ""
    directory: str = ""


class CopyFromVmReply(Value, frozen=True):
    """One item of the stream: first the size and mode, then the data, then `done` and the hash.

    `verified` means that the guest computed the same `sha256` from its file.
    """

    size_bytes: int = 0
    mode: int = 0
    data: bytes = b""
    done: bool = False
    sha256: str = ""
    verified: bool = False
