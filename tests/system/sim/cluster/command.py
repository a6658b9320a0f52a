"""Runs random steps and faults on a simulated cluster. See docs/development/simulation.md."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from tests.system.sim.cluster import plan
from tests.system.sim.cluster.catalogue import KINDS
from tests.system.sim.cluster.planted import BUGS
from tests.system.sim.cluster.run import Result, run
from tests.system.sim.cluster.variants import MIXES, SHAPES, Variant, variant_of

PROGRAM = "python -m tests.system.sim.cluster"


def main() -> int:
    """Run the seeds, and return 1 if one of them has failed."""
    options = _parser().parse_args()
    if options.plant:
        BUGS[options.plant]()
    results = []
    for seed in range(options.seed, options.seed + options.seeds):
        variant = variant_of(seed, options.shape, options.mix)
        if options.replay:
            steps, count = plan.parse(options.replay.read_text()), sys.maxsize
        else:
            steps, count = _draw(seed, variant, options), options.steps
        results.append(result := run(seed, variant, steps, count, trace=options.trace))
        print(
            f"seed {seed} ({variant}): {result.rule or 'passed'}, "
            f"{result.accepted.total()} accepted steps, "
            f"{result.virtual_seconds:.0f} virtual s, {result.cpu_seconds:.1f} CPU s, "
            f"digest {result.digest:08x}",
            flush=True,
        )
        if result.rule:
            _report_failure(seed, variant, result, options.shrink)
            if not options.keep_going:
                break
    _print_totals(results)
    return int(any(result.rule for result in results))


def _draw(seed: int, variant: Variant, options: argparse.Namespace) -> Iterator[plan.PlannedStep]:
    weights = {name: kind.weight for name, kind in KINDS.items()}
    if options.only:
        weights = {name: weights[name] for name in ("create", "wait")} | dict(options.only)
        return plan.draw(seed, weights, set(weights))
    if not options.state_restores:
        del weights["back_up_state"], weights["restore_state"]
    mix = MIXES[variant.mix]
    essential = {name for name, kind in KINDS.items() if kind.is_essential}
    return plan.draw(seed, weights | mix, essential.union(mix))


def _kind_and_weight(text: str) -> tuple[str, float]:
    name, _, weight = text.partition("=")
    if name not in KINDS:
        raise argparse.ArgumentTypeError(f"{name} is not one of {', '.join(sorted(KINDS))}")
    return name, float(weight or KINDS[name].weight)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=1, help="the first seed")
    add("--seeds", type=int, default=1, help="the number of seeds")
    add("--steps", type=int, default=300, help="the accepted steps of each seed")
    add("--shape", choices=SHAPES, help="the cluster; by default, the seed decides")
    add("--mix", choices=MIXES, help="the weights of the steps; by default, the seed decides")
    add("--only", nargs="+", default=[], type=_kind_and_weight, metavar="KIND[=WEIGHT]")
    add("--state-restores", action="store_true", help="also back up and restore the state")
    add("--replay", type=Path, metavar="FILE", help="run the steps that a failure has printed")
    add("--shrink", type=int, default=60, metavar="RUNS", help="runs for shortening a failure")
    add("--trace", action="store_true", help="print requests, commands, writes and logs")
    add("--keep-going", action="store_true", help="continue after a seed has failed")
    add("--plant", choices=BUGS, help="insert a bug that the simulation must find")
    return parser


def _report_failure(seed: int, variant: Variant, result: Result, tries: int) -> None:
    print(result.detail)

    def failing_part(steps: list[plan.PlannedStep]) -> list[plan.PlannedStep] | None:
        nonlocal result
        if (shorter := run(seed, variant, steps, sys.maxsize)).rule != result.rule:
            return None
        result = shorter
        return result.steps

    if tries:
        plan.shrink(result.steps, failing_part, tries)
        command = f"{PROGRAM} --seed {seed} --shape {variant.shape} --replay FILE"
        print(f"# To replay, save these lines and run: {command}")
        print(*result.lines, f"# {result.rule}, digest {result.digest:08x}", sep="\n")


def _print_totals(results: list[Result]) -> None:
    tried, accepted, rpcs, outcomes, final = (
        sum((getattr(result, name) for result in results), Counter[str]())
        for name in ("tried", "accepted", "rpcs", "outcomes", "final_outcomes")
    )
    print(f"\n{'kind':<24}{'tried':>8}{'accepted':>10}")
    for kind in sorted(KINDS) if tried else ():
        print(f"{kind:<24}{tried[kind]:>8}{accepted[kind]:>10}")
    unused = {rpc for kind in KINDS.values() for rpc in kind.rpcs} - rpcs.keys()
    if tried:
        print(f"RPCs that were never accepted: {', '.join(sorted(unused)) or 'none'}")
    print(f"\n{'outcome':<36}{'with faults':>12}{'afterwards':>12}")
    for outcome in sorted(outcomes | final):
        print(f"{outcome:<36}{outcomes[outcome]:>12}{final[outcome]:>12}")
    minutes = sum(result.cpu_seconds for result in results) / 60
    print(
        f"{sum(not result.rule for result in results)} of {len(results)} seeds passed: "
        f"{accepted.total()} of {tried.total()} steps accepted, "
        f"{accepted.total() / (minutes or 1):.0f} accepted steps per CPU minute"
    )
