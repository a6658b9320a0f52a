"""Reads the result of a cloud-init run from its result file or from the serial console. No I/O.

The guest writes both sources, so their size and their characters are untrusted.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

RESULT_PATH = "/run/cloud-init/result.json"
"""Exists once the last stage of the current boot has ended."""
RESULT_BYTES_MAX = 256 * 1024

_ERRORS_MAX = 8
_ERROR_CHARACTERS_MAX = 400
_LINE_BYTES_MAX = 4096

_NEW_BOOT = re.compile(
    rb"Cloud-init v\. \S{1,80} running 'init-local'|\] reboot: Restarting system"
)
_FINISHED = re.compile(rb"Cloud-init v\. \S{1,80} finished at ")
_LOGGED = re.compile(rb"\.py\[(?:WARNING|ERROR|CRITICAL)\]: (.*)")
# cloud-init logs harmless findings as warnings too. Only these enter its list of errors.
_FAILURE = re.compile(
    rb"Running module |failed stage |Consuming user data failed|No instance datasource found"
)
# After these failures, package_reboot_if_required reboots before the module reports its failure.
_PACKAGE_FAILURE = re.compile(
    rb"Fail(?:ed|ure when attempting) to install packages|Package (?:update|upgrade) failed"
)
_MODULE_PATH = re.compile(r" \(<module [^<>]*>\)")


class Result(msgspec.Struct, frozen=True):
    """A finished run, which has succeeded if it has no errors."""

    errors: tuple[str, ...]


class _ResultFile(msgspec.Struct, frozen=True):
    v1: Result


def parse_result_file(content: bytes) -> Result | None:
    """Return the result in the file `RESULT_PATH`, or None if the content has another format."""
    try:
        return _printable(msgspec.json.decode(content, type=_ResultFile).v1.errors)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None


class ConsoleScanner:
    """Follows console output. `result` is None until the latest boot's run has finished.

    `errors_before_reboot` are the failures of a run that rebooted the guest. The next run does not
    repeat the failed work, and its result file does not list those failures.

    :param result: a result that is known already. It holds until the output shows a new boot.
    """

    def __init__(self, result: Result | None = None) -> None:
        self.result = result
        self.errors_before_reboot: tuple[str, ...] = ()
        self._package_errors: list[str] = []
        self._partial_line = b""
        self._warnings: list[str] = []
        self._errors: list[str] = []

    def feed(self, output: bytes) -> None:
        """Scan the next bytes of the console's output."""
        *lines, rest = (self._partial_line + output).split(b"\n")
        self._partial_line = rest[-_LINE_BYTES_MAX:]
        for line in lines:
            self._scan(line)

    def _scan(self, line: bytes) -> None:
        if _NEW_BOOT.search(line):
            if self.result:
                self._package_errors = []
            self.errors_before_reboot = _printable(self._package_errors).errors
            self.result, self._warnings, self._errors = None, [], []
        elif _FINISHED.search(line):
            errors = [*self.errors_before_reboot, *self._errors]
            # Rotation may have removed the lines with the errors of a known result.
            if errors or not self.result:
                self.result = _printable(errors)
        elif (logged := _LOGGED.search(line)) and len(self._errors) < _ERRORS_MAX:
            # A failure's own line names only the module. The warnings before it give the cause.
            self._warnings = [*self._warnings[-2:], logged[1].decode(errors="replace")]
            if _PACKAGE_FAILURE.match(logged[1]) and len(self._package_errors) < _ERRORS_MAX:
                self._package_errors.append(self._warnings[-1])
            if _FAILURE.match(logged[1]):
                self._errors += self._warnings
                self._warnings = []


def _printable(errors: Sequence[str]) -> Result:
    lines = (_MODULE_PATH.sub("", error[:_ERROR_CHARACTERS_MAX]) for error in errors[:_ERRORS_MAX])
    return Result(tuple("".join(filter(str.isprintable, " ".join(line.split()))) for line in lines))
