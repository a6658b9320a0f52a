"""Run the mutation tests of the decisions that scripts/mutation/subjects.toml lists.

Prints the surviving mutants and the score of each subject. A later run reuses the results of
unchanged functions and test files.
"""

from __future__ import annotations

import argparse
import sys
import tomllib
from collections.abc import Mapping, Sequence
from fnmatch import fnmatch
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from blixard.model.replicated.commands import FEATURE_LEVEL
from scripts.mutation import cache
from scripts.mutation.generate import generate
from scripts.mutation.mutant import Mutant
from scripts.mutation.runner import Runner

HERE = Path(__file__).parent
PYTEST_OPTIONS = (
    *("-qq", "--seed=1", "--tb=native", "-p", "no:cacheprovider"),
    *("-m", "not (slow or long or libvirt or programs or expensive)"),
    # The older histories repeat most of the newest one, and every survivor would replay them all.
    *("-k", f"not recorded-history- or recorded-history-{FEATURE_LEVEL}"),
)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/mutation-test", description=__doc__)
    parser.add_argument(
        "only", nargs="*", metavar="SUBJECT|PATH", help="test only these subjects or source paths"
    )
    parser.add_argument(
        "--cpu-minutes", type=float, default=120, metavar="N", help="CPU budget (default: 120)"
    )
    parser.add_argument("--fresh", action="store_true", help="discard the earlier results")
    parser.add_argument("--killed", action="store_true", help="also list the killed mutants")
    return parser.parse_args()


def select_mutants(path: str, source: str, patterns: Sequence[str]) -> list[Mutant]:
    """Return the mutants of the functions that the patterns of subjects.toml select."""
    key = cache.digest(path, source, (HERE / "generate.py").read_text())
    mutants = cache.load(key, lambda: generate(path, source))
    functions, selected = {mutant.function for mutant in mutants}, set[str]()
    for pattern in patterns:
        matches = {name for name in functions if fnmatch(name, pattern.removeprefix("!"))}
        if pattern.startswith("!"):
            selected -= matches
        elif matches:
            selected |= matches
        else:
            sys.exit(f"subjects.toml: {pattern} matches no function with mutants in {path}")
    return [mutant for mutant in mutants if mutant.function in selected]


def print_scores(subjects: Mapping[str, list[Mutant]], killers: Mapping[Mutant, str]) -> None:
    row = "{:<10}{:>9}{:>9}{:>10}{:>10}{:>8}".format
    print("\n" + row("subject", "mutants", "killed", "survived", "untested", "score"))
    for name, mutants in subjects.items():
        tested = [killers[mutant] for mutant in mutants if mutant in killers]
        survived = tested.count("")
        killed = len(tested) - survived
        score = f"{killed / len(tested):.1%}" if tested else "-"
        print(row(name, len(mutants), killed, survived, len(mutants) - len(tested), score))


def main() -> int:
    """Return 0 if every selected mutant was tested, whatever the score."""
    arguments = parse_arguments()
    config = tomllib.loads((HERE / "subjects.toml").read_text())
    sources, subjects = dict[str, str](), dict[str, list[Mutant]]()
    if arguments.fresh:
        cache.clear()
    with TemporaryDirectory() as tmp:
        for subject, modules in config["subjects"].items():
            for module, patterns in modules.items():
                path = f"blixard/{module}"
                sources[path] = Path(path).read_text()
                if any(word == subject or path.startswith(word) for word in arguments.only or [""]):
                    selected = select_mutants(path, sources[path], [*patterns, "!*audit_*"])
                    subjects.setdefault(subject, []).extend(selected)
        mutants = [mutant for selected in subjects.values() for mutant in selected]
        if not mutants:
            sys.exit(f"subjects.toml lists no subject or path {' or '.join(arguments.only)}")
        runner = Runner(mutants, sources, arguments.cpu_minutes * 60)
        status = pytest.main([*PYTEST_OPTIONS, f"--basetemp={tmp}", *config["tests"]], [runner])
    for mutant in sorted(runner.killers, key=lambda mutant: (mutant.path, mutant.offset)):
        killer = runner.killers[mutant]
        if arguments.killed or not killer:
            verdict = f"killed by {killer}" if killer else "survived"
            print(f"{mutant.path}:{mutant.lines.start}: {verdict}: {mutant.summary}")
    print_scores({**subjects, "total": mutants}, runner.killers)
    if not status and set(mutants) - runner.killers.keys():
        sys.exit("The CPU budget is spent. Run the command again, without --fresh, to continue.")
    return status


if __name__ == "__main__":
    sys.exit(main())
