"""Defines the exceptions that end a command, and the exit codes."""

from __future__ import annotations

from collections.abc import Mapping

from blixard.model.errors import BlixardError, Code

OK = 0
FAILED = 1
USAGE = 2
UNREACHABLE = 3
DENIED = 4
INTERRUPTED = 130  # 128 + SIGINT
BROKEN_PIPE = 141  # 128 + SIGPIPE

_EXIT_CODES = {
    Code.UNAVAILABLE: UNREACHABLE,
    Code.PERMISSION_DENIED: DENIED,
    Code.UNAUTHENTICATED: DENIED,
}
_SETTING_FIELDS = {"endpoint", "token", "ca_file", "caller", "cert_file"}


class CommandError(Exception):
    """An operational error that ends the command, with a hint that may be empty.

    `code` is the exit code. It is derived from the error unless the command overrides it.
    """

    def __init__(self, error: BlixardError, hint: str, code: int | None = None) -> None:
        super().__init__(str(error))
        self.hint = hint
        self.code = exit_code(error) if code is None else code


class MultiTargetError(Exception):
    """The failures, keyed by name, of a command that acts on several targets.

    A target, such as a VM, is listed only if it has failed.
    """

    def __init__(self, failures: Mapping[str, CommandError]) -> None:
        super().__init__(", ".join(failures))
        self.code = max(failed.code for failed in failures.values())
        self._failures = failures

    def messages(self) -> list[tuple[str, str]]:
        """Return (message, hint) pairs.

        Identical failures are merged. For example, all targets fail alike if no daemon is running.
        """
        names_by_failure: dict[tuple[str, str], list[str]] = {}
        for name, failed in self._failures.items():
            names_by_failure.setdefault((str(failed), failed.hint), []).append(name)
        return [
            (text if names[0] in text.split() else f"{', '.join(names)}: {text}", hint)
            for (text, hint), names in names_by_failure.items()
        ]


class OutputError(Exception):
    """Standard output could not be written, because the pipe is closed or the disk is full."""

    def __init__(self, error: OSError) -> None:
        super().__init__(str(error))
        self.error = error


def exit_code(error: BlixardError) -> int:
    """Return the exit code for an operational error."""
    if error.code is Code.INVALID_ARGUMENT and error.field in _SETTING_FIELDS:
        return USAGE
    return _EXIT_CODES.get(error.code, FAILED)
