"""Adds line and column numbers to Cedar's error messages, which have none. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import NamedTuple

from blixard.model.syntax.text_files import lookalike, place

# With a required closing quote, an unterminated string would take quadratic time.
_TOKEN = re.compile(r'//[^\n\r]*|(?P<token>"(?:\\.|[^"\\])*"?|\w+|::|[=!<>]=|&&|\|\||\S)')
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
        self.tokens = [
            _Token(match["token"], match.start("token"), match.end("token"))
            for match in _TOKEN.finditer(text)
            if match["token"]
        ]

    def locate(self, fragment: str, policy: int | None = None) -> str:
        """Return the line and column of the first occurrence of `fragment`.

        The search covers the given policy, or the complete text. If `fragment` is not found, the
        result is the start of the searched range.
        """
        tokens = self.tokens if policy is None else self._policy_tokens(policy)
        wanted = [match["token"] for match in _TOKEN.finditer(fragment) if match["token"]]
        for index in range(len(tokens)):
            if wanted and [token.text for token in tokens[index : index + len(wanted)]] == wanted:
                return self.format_position(tokens[index].begin)
        return self.format_position(tokens[0].begin if tokens else 0)

    def without_conditions(self) -> str:
        """Return the policies of a valid text without their ``when`` and ``unless`` clauses."""
        kept: list[str] = []
        is_in_conditions = False
        for token in self.tokens:
            if token.text == ";":
                is_in_conditions = False
            elif token.text == "{" and not is_in_conditions:
                is_in_conditions = True
                kept.pop()  # the clause's keyword
            if not is_in_conditions:
                kept.append(token.text)
        return " ".join(kept)

    def describe_syntax_error(self, error: str, parse_error: Callable[[str], str]) -> str:
        """Describe a syntax error, including its position.

        :param error: Cedar's message for the complete text.
        :param parse_error: returns Cedar's message for a prefix of the text, or '' if the prefix
            parses.
        """
        if error == UNEXPECTED_END or not self.tokens:
            return f"{self.format_position(len(self._text.rstrip()))}: {error}"
        # Bisect for the first token that makes the text invalid rather than just incomplete.
        low, high = 0, len(self.tokens) - 1
        while low < high:
            middle = (low + high) // 2
            if parse_error(self._text[: self.tokens[middle].end]) in {"", UNEXPECTED_END}:
                low = middle + 1
            else:
                high = middle
        before = self.tokens[low - 2] if low > 1 else None
        if before and self.tokens[low - 1].text in {"permit", "forbid"} and before.text != ";":
            return f"{self.format_position(before.end)}: missing semicolon at the end of the policy"
        fragment = _quoted_fragment(error)
        if fragment and fragment != self.tokens[low].text:
            policy = sum(token.text == ";" for token in self.tokens[:low])
            return f"{self.locate(fragment, policy)}: {error}"
        if description := lookalike(self.tokens[low].text):
            error = f"this is {description}"
        return f"{self.format_position(self.tokens[low].begin)}: {error}"

    def describe_validation_errors(self, errors: Iterable[tuple[str, str]]) -> list[str]:
        """Return validation errors with positions.

        Cedar repeats an error for each resource type. Such repeats are merged into one message.

        :param errors: pairs of policy ID (``policyN``) and message.
        """
        by_position: dict[str, list[str]] = {}
        explained = set()
        for policy, error in errors:
            number = int(policy.removeprefix("policy") or 0)
            message = _POLICY_PREFIX.sub("", error)
            fragment = _quoted_fragment(message)
            if fragment:
                explained.add(number)
            elif number in explained:
                continue  # a consequence of an earlier error in the same policy
            by_position.setdefault(self.locate(fragment, number), []).append(message)
        return [
            f"{place}: "
            f"{messages[0] if len(messages) == 1 else _ENTITY_TYPE_SUFFIX.sub('', messages[0])}"
            for place, messages in by_position.items()
        ]

    def _policy_tokens(self, number: int) -> list[_Token]:
        ends = [index + 1 for index, token in enumerate(self.tokens) if token.text == ";"]
        begin = ends[number - 1] if 0 < number <= len(ends) else 0
        return self.tokens[begin : ends[number] if number < len(ends) else None]

    def format_position(self, offset: int) -> str:
        """Return the line and column of a character."""
        return "line {}, column {}".format(*place(self._text, offset))


def _quoted_fragment(error: str) -> str:
    """Return the policy fragment that an error message quotes, or '' if it quotes none."""
    match = _QUOTED_FRAGMENT.search(error)
    return "" if match is None else match["quoted"] or match["last"]
