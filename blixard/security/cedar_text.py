"""Adds line and column numbers to Cedar's error messages, which have none. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import NamedTuple

from blixard.model.saved_text import lookalike, place

_TOKEN = re.compile(r'//[^\n\r]*|(?P<token>"(?:\\.|[^"\\])*"|\w+|::|[=!<>]=|&&|\|\||\S)')
_NAMED = re.compile(r"`(?P<quoted>[^`]+)`|: (?P<last>\w+)$")
_OF_POLICY = re.compile(r"^for policy `policy\d+`, ")
_OF_TYPE = re.compile(r" on entity type `\w+`")
UNFINISHED = "unexpected end of input"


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

    def place(self, words: str, policy: int | None = None) -> str:
        """Return the line and column of the first occurrence of `words`.

        The search covers the given policy, or the complete text. If `words` is not found, the
        result is the start of the searched range.
        """
        tokens = self._tokens if policy is None else self._policy(policy)
        wanted = [found["token"] for found in _TOKEN.finditer(words) if found["token"]]
        for at in range(len(tokens)):
            if wanted and [token.text for token in tokens[at : at + len(wanted)]] == wanted:
                return self._at(tokens[at].begin)
        return self._at(tokens[0].begin if tokens else 0)

    def unreadable(self, error: str, read: Callable[[str], str]) -> str:
        """Describe a syntax error, including its position.

        :param error: Cedar's message for the complete text.
        :param read: returns Cedar's message for a prefix of the text, or '' if the prefix parses.
        """
        if error == UNFINISHED or not self._tokens:
            return f"{self._at(len(self._text.rstrip()))}: {error}"
        # Bisect for the first token that makes the text invalid rather than just incomplete.
        low, high = 0, len(self._tokens) - 1
        while low < high:
            middle = (low + high) // 2
            if read(self._text[: self._tokens[middle].end]) in {"", UNFINISHED}:
                low = middle + 1
            else:
                high = middle
        before = self._tokens[low - 2] if low > 1 else None
        if before and self._tokens[low - 1].text in {"permit", "forbid"} and before.text != ";":
            return f"{self._at(before.end)}: missing semicolon at the end of the policy"
        named = _named(error)
        if named and named != self._tokens[low].text:
            policy = sum(token.text == ";" for token in self._tokens[:low])
            return f"{self.place(named, policy)}: {error}"
        if odd := lookalike(self._tokens[low].text):
            error = f"this is {odd}"
        return f"{self._at(self._tokens[low].begin)}: {error}"

    def senseless(self, errors: Iterable[tuple[str, str]]) -> list[str]:
        """Return validation errors with positions. Cedar's repeats per resource type are merged.

        :param errors: pairs of policy ID (``policyN``) and message.
        """
        found: dict[str, list[str]] = {}
        explained = set()
        for policy, error in errors:
            number = int(policy.removeprefix("policy") or 0)
            message = _OF_POLICY.sub("", error)
            named = _named(message)
            if named:
                explained.add(number)
            elif number in explained:
                continue  # a consequence of an earlier error in the same policy
            found.setdefault(self.place(named, number), []).append(message)
        return [
            f"{place}: {messages[0] if len(messages) == 1 else _OF_TYPE.sub('', messages[0])}"
            for place, messages in found.items()
        ]

    def _policy(self, number: int) -> list[_Token]:
        ends = [at + 1 for at, token in enumerate(self._tokens) if token.text == ";"]
        begin = ends[number - 1] if 0 < number <= len(ends) else 0
        return self._tokens[begin : ends[number] if number < len(ends) else None]

    def _at(self, offset: int) -> str:
        return "line {}, column {}".format(*place(self._text, offset))


def _named(error: str) -> str:
    """Return the policy fragment that an error message quotes, or '' if it quotes none."""
    found = _NAMED.search(error)
    return "" if found is None else found["quoted"] or found["last"]
