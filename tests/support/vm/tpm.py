"""TPM 2.0 commands, and shell lines for the test guest, that store a word and read it back.

The commands are those of the TPM 2.0 Library, part 3, section 31, with the owner's empty password.
"""

from __future__ import annotations

import struct

VALUE_BYTES = 8
_OWNER, _INDEX = 0x40000001, 0x01500016
_PASSWORD = struct.pack(">IIHBH", 9, 0x40000009, 0, 0, 0)
_DEFINE, _WRITE, _READ = 0x12A, 0x137, 0x14E


def _command(code: int, handles: tuple[int, ...], parameters: bytes) -> bytes:
    body = struct.pack(f">{len(handles)}I", *handles) + _PASSWORD + parameters
    return struct.pack(">HII", 0x8002, 10 + len(body), code) + body


def _shell_line(command: bytes) -> str:
    text = "".join(f"\\{byte:03o}" for byte in command)
    return (
        f"printf '{text}' >/run/ask; "
        "(dd if=/run/ask bs=256 >&3; dd bs=256 count=1 <&3) 3<>/dev/tpm0 2>/dev/null"
    )


def store_commands(value: bytes) -> tuple[bytes, bytes]:
    """Return the commands that store a word of eight bytes."""
    public = struct.pack(">IHIHH", _INDEX, 0x000B, 0x00020002, 0, VALUE_BYTES)
    return (
        _command(_DEFINE, (_OWNER,), struct.pack(">HH", 0, len(public)) + public),
        _command(_WRITE, (_OWNER, _INDEX), struct.pack(">H8sH", VALUE_BYTES, value, 0)),
    )


def store_shell_line(value: bytes) -> str:
    """Return the shell line that stores the word."""
    return "; ".join(map(_shell_line, store_commands(value)))


READ_SHELL_LINE = _shell_line(_command(_READ, (_OWNER, _INDEX), struct.pack(">HH", VALUE_BYTES, 0)))
"""Shell line that prints the TPM's response, which contains the word."""
