"""Adds line and column numbers to Cedar's error messages, which have none. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import NamedTuple

from blixard.model.saved_text import lookalike, place

_TOKEN = re.compile(r'//[^\n\r]*|(?P<token>"(?:\\.|[^"\\])*"|\w+|::|[=!<>]=|&&|\|\||\S)')
_QUOTED_FRAGMENT = re.compile(r"`(?P<quoted>[^`]+)`|: (?P<last>\w+)$")
_POLICY_PREFIX = re.compile(r"^for policy `policy\d+`, ")
_ENTITY_TYPE_SUFFIX = re.compile(r" on entity type `\w+`")
UNEXPECTED_END = "unexpected end of input"


class _Token(NamedTuple):
    text: str
    begin: int
    end: int


class PolicyText:
    """A tokenized policy text. Each policy ends with a semicolon."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._tokens = [
            _Token(found["token"], found.start("token"), found.end("token"))
            for found in _TOKEN.finditer(text)
            if found["token"]
        ]

    def locate(self, fragment: str, policy: int | None = None) -> str:
        """Return the line and column of the first occurrence of `fragment`.

        The search covers the given policy, or the complete text. If `fragment` is not found, the
        result is the start of the searched range.
        """
        tokens = self._tokens if policy is None else self._policy_tokens(policy)
        wanted = [found["token"] for found in _TOKEN.finditer(fragment) if found["token"]]
        for at in range(len(tokens)):
            if wanted and [token.text for token in tokens[at : at + len(wanted)]] == wanted:
                return self._format_position(tokens[at].begin)
        return self._format_position(tokens[0].begin if tokens else 0)

    def describe_syntax_error(self, error: str, parse_error: Callable[[str], str]) -> str:
        """Describe a syntax error, including its position.

        :param error: Cedar's message for the complete text.
        :param parse_error: returns Cedar's message for a prefix of the text, or '' if the prefix
            parses.
        """
        if error == UNEXPECTED_END or not self._tokens:
            return f"{self._format_position(len(self._text.rstrip()))}: {error}"
        # Bisect for the first token that makes the text invalid rather than just incomplete.
        low, high = 0, len(self._tokens) - 1
        while low < high:
            middle = (low + high) // 2
            if parse_error(self._text[: self._tokens[middle].end]) in {"", UNEXPECTED_END}:
                low = middle + 1
            else:
                high = middle
        before = self._tokens[low - 2] if low > 1 else None
        if before and self._tokens[low - 1].text in {"permit", "forbid"} and before.text != ";":
            return (
                f"{self._format_position(before.end)}: missing semicolon at the end of the policy"
            )
        named = _quoted_fragment(error)
        if named and named != self._tokens[low].text:
            policy = sum(token.text == ";" for token in self._tokens[:low])
            return f"{self.locate(named, policy)}: {error}"
        if odd := lookalike(self._tokens[low].text):
            error = f"this is {odd}"
        return f"{self._format_position(self._tokens[low].begin)}: {error}"

    def describe_validation_errors(self, errors: Iterable[tuple[str, str]]) -> list[str]:
        """Return validation errors with positions. Cedar's repeats per resource type are merged.

        :param errors: pairs of policy ID (``policyN``) and message.
        """
        found: dict[str, list[str]] = {}
        explained = set()
        for policy, error in errors:
            number = int(policy.removeprefix("policy") or 0)
            message = _POLICY_PREFIX.sub("", error)
            named = _quoted_fragment(message)
            if named:
                explained.add(number)
            elif number in explained:
                continue  # a consequence of an earlier error in the same policy
            found.setdefault(self.locate(named, number), []).append(message)
        return [
            f"{place}: "
            f"{messages[0] if len(messages) == 1 else _ENTITY_TYPE_SUFFIX.sub('', messages[0])}"
            for place, messages in found.items()
        ]

    def _policy_tokens(self, number: int) -> list[_Token]:
        ends = [at + 1 for at, token in enumerate(self._tokens) if token.text == ";"]
        begin = ends[number - 1] if 0 < number <= len(ends) else 0
        return self._tokens[begin : ends[number] if number < len(ends) else None]

    def _format_position(self, offset: int) -> str:
        return "line {}, column {}".format(*place(self._text, offset))


def _quoted_fragment(error: str) -> str:
    """Return the policy fragment that an error message quotes, or '' if it quotes none."""
    found = _QUOTED_FRAGMENT.search(error)
    return "" if found is None else found["quoted"] or found["last"]
