"""Where in a text of policies something stands: Cedar says what is wrong, and not where. Pure."""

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
    """The words of a text, by policies. Each ends with a semicolon."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._tokens = [
            _Token(found["token"], found.start("token"), found.end("token"))
            for found in _TOKEN.finditer(text)
            if found["token"]
        ]

    def place(self, words: str, policy: int | None = None) -> str:
        """The line and column where words stand first, in one policy or all; else its beginning."""
        tokens = self._tokens if policy is None else self._policy(policy)
        wanted = [found["token"] for found in _TOKEN.finditer(words) if found["token"]]
        for at in range(len(tokens)):
            if wanted and [one.text for one in tokens[at : at + len(wanted)]] == wanted:
                return self._at(tokens[at].begin)
        return self._at(tokens[0].begin if tokens else 0)

    def unreadable(self, error: str, read: Callable[[str], str]) -> str:
        """What is wrong with a text that cannot be read, and where.

        :param error: Cedar's words for the whole text.
        :param read: what Cedar says of a part of it, '' for nothing.
        """
        if error == UNFINISHED or not self._tokens:
            return f"{self._at(len(self._text.rstrip()))}: {error}"
        # The first word with which it is wrong, and not only unfinished.
        low, high = 0, len(self._tokens) - 1
        while low < high:
            middle = (low + high) // 2
            if read(self._text[: self._tokens[middle].end]) in {"", UNFINISHED}:
                low = middle + 1
            else:
                high = middle
        before = self._tokens[low - 2] if low > 1 else None
        if before and self._tokens[low - 1].text in {"permit", "forbid"} and before.text != ";":
            return f"{self._at(before.end)}: a policy ends with a semicolon, which is missing here"
        named = _named(error)
        if named and named != self._tokens[low].text:
            policy = sum(one.text == ";" for one in self._tokens[:low])
            return f"{self.place(named, policy)}: {error}"
        if odd := lookalike(self._tokens[low].text):
            error = f"this is {odd}"
        return f"{self._at(self._tokens[low].begin)}: {error}"

    def senseless(self, errors: Iterable[tuple[str, str]]) -> list[str]:
        """Cedar's errors, which come once for each type of resource: each once, and where.

        :param errors: each with its policy, ``policyN``.
        """
        found: dict[str, list[str]] = {}
        explained = set()
        for policy, error in errors:
            number = int(policy.removeprefix("policy") or 0)
            said = _OF_POLICY.sub("", error)
            named = _named(said)
            if named:
                explained.add(number)
            elif number in explained:
                continue  # it follows from what was said of the same policy
            found.setdefault(self.place(named, number), []).append(said)
        return [
            f"{place}: {said[0] if len(said) == 1 else _OF_TYPE.sub('', said[0])}"
            for place, said in found.items()
        ]

    def _policy(self, number: int) -> list[_Token]:
        ends = [at + 1 for at, one in enumerate(self._tokens) if one.text == ";"]
        begin = ends[number - 1] if 0 < number <= len(ends) else 0
        return self._tokens[begin : ends[number] if number < len(ends) else None]

    def _at(self, offset: int) -> str:
        return "line {}, column {}".format(*place(self._text, offset))


def _named(error: str) -> str:
    """The words of the text that an error is about; '' where it quotes none."""
    found = _NAMED.search(error)
    return "" if found is None else found["quoted"] or found["last"]
