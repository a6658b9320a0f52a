"""A guest that writes to its root disk continuously."""

from __future__ import annotations

DISK_MIB = 1024
_PACKET = 0x7C00 + 0x100
_DATA = 0x7C00 + 0x120


def boot_sector() -> bytes:
    """Return a guest that writes the BIOS clock to disk about six times per second.

    The clock also selects the block. No block is written twice within 15 minutes, so a later write
    cannot hide a missed one. The guest stops when its power button is pressed.
    """
    packet, data = _PACKET.to_bytes(2, "little"), _DATA.to_bytes(2, "little")
    code = bytearray(b"\x31\xc0\x8e\xd8\xfb")  # xor ax, ax; mov ds, ax; sti
    code += b"\xba\x02\x06\xb8\x00\x01\xef"  # out 0x602, 0x0100: enable the power button
    again = len(code)
    code += b"\xf4\xf4\xf4"  # hlt, three times
    code += b"\x66\xa1\x6c\x04\x66\xa3" + data  # mov eax, [0x46c]; mov [data], eax
    code += b"\x66\x6b\xc0\x65\x66\x25\xff\x3f\x00\x00"  # imul eax, 101; and eax, 16383
    code += b"\x66\xc1\xe0\x07\x0c\x01"  # shl eax, 7; or al, 1: the block's second sector
    code += b"\x66\xa3" + (_PACKET + 8).to_bytes(2, "little")  # mov [its place], eax
    code += b"\xbe" + packet + b"\xb2\x80\xb8\x00\x43\xcd\x13"  # extended write to the first disk
    code += b"\xba\x00\x06\xed\xf6\xc4\x01"  # in ax, 0x600; test ah, 1
    code += bytes((0x74, (again - len(code) - 2) & 0xFF))  # jz again
    code += b"\xba\x04\x06\xb8\x00\x20\xef"  # out 0x604, 0x2000: off
    code += bytes((0xEB, (again - len(code) - 2) & 0xFF))  # jmp again
    code = code.ljust(_PACKET - 0x7C00, b"\0") + b"\x10\x00\x01\x00\x00\x7c\x00\x00"
    return bytes(code).ljust(510, b"\0") + b"\x55\xaa"
