"""Generates policy texts on both sides of the limits."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

FORBID = "forbid (principal, action, resource)"


def forbid_when(condition: str) -> str:
    return f"{FORBID} when {{ {condition} }};"


def names(count: int, attribute: str = "name") -> str:
    """Return the condition that a template makes of a list of names."""
    return " || ".join(f'resource.{attribute} == "db{number}"' for number in range(count))


SHAPES: dict[str, Callable[[int], str]] = {
    "parentheses": lambda n: "(" * n + "true" + ")" * n,
    "unclosed parentheses": lambda n: "(" * n,
    "sets": lambda n: "[" * n + "1" + "]" * n + ".isEmpty()",
    "records": lambda n: "{a:" * n + "1" + "}" * n + " has a",
    "calls": lambda n: "[true].contains(" * n + "true" + ")" * n,
    "negations": lambda n: "!(" * n + "true" + ")" * n,
    "else if": lambda n: "if false then true else " * n + "true",
    "if if": lambda n: "if " * n + "true" + " then true else true" * n,
    "or": lambda n: "false||" * n + "true",
    "and": lambda n: "true&&" * n + "true",
    "sum": lambda n: "1+" * n + "1>0",
    "product": lambda n: "1*" * n + "1>0",
    "attributes": lambda n: "context" + ".a" * n,
    "indexes": lambda n: "context" + '["a"]' * n,
    "clauses": lambda n: "true}when{" * n + "true",
    "chains in chains": lambda n: "(" * 10 + "1" + ("+1" * (n // 10) + ")") * 10 + ">0",
    "has path": lambda n: "context has a" + ".a" * n,
    "has in has": lambda n: "(" * min(n, 60) + "context" + " has a.b.c.d)" * min(n, 60),
    "is in is": lambda n: "(" * min(n, 60) + "principal" + " is Vm in principal)" * min(n, 60),
    "pattern": lambda n: f'"{"a" * n}" like (("*{"a" * n}b"))',
}
"""Conditions that Cedar handles by recursion, or at a cost that outgrows the text, by size."""

_FRAGMENTS = (
    *'()[]{},;.!-*"\\@\n\r\0é',
    *("//", "::", "||", "&&", " if ", " then ", " else ", " has ", " is ", " in ", " like "),
    *(" when ", " unless ", "?principal", '"\\u{0}"', "9" * 20, f";{FORBID}", '@id("{;")'),
)


def random_condition(random: Random, name: str, size: int) -> tuple[str, bool]:
    """Return a valid condition with about `size` comparisons, and its value for a VM's name."""
    if size <= 1:
        other = random.choice((name, "other", "(((;{", "// if"))
        return f'resource.name == "{other}"', other == name
    count = random.choice((2, 3, size))
    parts = [random_condition(random, name, size // count) for _ in range(count)]
    texts, values = [f"({text})" for text, _ in parts], [value for _, value in parts]
    if count == 3:
        return "if {} then {} else {}".format(*texts), values[1 if values[0] else 2]
    return random.choice(
        (
            (" || ".join(texts), any(values)),
            (" && // ((( ;\n".join(texts), all(values)),
            (f"![{', '.join(texts)}].contains(false)", all(values)),
        )
    )


def random_text(random: Random) -> str:
    """Return a text that may be invalid or beyond the limits."""
    condition = "true"
    for shape in random.choices(list(SHAPES.values()), k=random.randint(1, 3)):
        size = random.choice((1, 3, 20, 31, 61, 63, 250, 490, 990, 4000))
        outer = shape(size)
        condition = outer.replace(random.choice(("true", "1", "context")), f"({condition})", 1)
    text = forbid_when(condition)
    for _ in range(random.choice((0, 0, 1, 4))):
        at = random.randrange(len(text))
        inserted = random.choice(_FRAGMENTS) * random.choice((1, 1, 2, 900))
        text = text[:at] + inserted + text[at + random.choice((0, 1, 9)) :]
    return text[:16_000]
