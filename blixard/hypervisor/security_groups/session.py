"""Keeps a netlink connection to nftables open, which a table with the flag ``owner`` requires.

The program nft closes its connection when it exits. This module uses nft's library instead; see
libnftables(3).
"""

from __future__ import annotations

import ctypes

from blixard.model.errors import BlixardError, Code


class NftSession:
    """Runs nftables commands. The owned tables disappear when the session or the process ends."""

    def __init__(self) -> None:
        try:
            self._library = library = ctypes.CDLL("libnftables.so.1")
        except OSError as error:
            message = "the library libnftables is missing: apt-get install nftables"
            raise BlixardError(Code.FAILED_PRECONDITION, message) from error
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_ctx_get_error_buffer.restype = ctypes.c_char_p
        self._context = ctypes.c_void_p(library.nft_ctx_new(0))
        library.nft_ctx_buffer_error(self._context)

    def run(self, script: str) -> None:
        """Run the commands as one transaction. This call blocks.

        :raises BlixardError: FAILED_PRECONDITION if nftables rejects the commands.
        """
        if self._library.nft_run_cmd_from_buffer(self._context, script.encode()):
            reason = self._library.nft_ctx_get_error_buffer(self._context).decode(errors="replace")
            first_line = reason.strip().partition("\n")[0]
            raise BlixardError(Code.FAILED_PRECONDITION, f"nftables failed: {first_line}")

    def close(self) -> None:
        """End the session. Call this only once."""
        self._library.nft_ctx_free(self._context)
