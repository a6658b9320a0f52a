"""The ``list`` case of the ``ui`` benchmark: the VM list with 10,000 VMs in Chromium.

Each round uses a new browser profile, so nothing is cached. It opens the address of the list,
signs in with a token, and measures the time until the browser has painted the first rows. It then
scrolls, and counts the browser's long tasks: those that block the page for 50 ms or more.
"""

from __future__ import annotations

import statistics
from typing import NamedTuple

from playwright.sync_api import Browser, Page

from bench.report import CannotMeasure, Progress, Report, Target
from bench.ui.fleet import Fleet, fleet
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import DaemonFailed
from tests.support.web.browser import Visit, chromium, wait_loaded

FIRST_ROWS_SECONDS_MAX = 1.0

# A timer that is set in an animation frame runs after that frame has been painted.
_RECORD_TIMES = """
window.times = {};
const markAfterPaint = (name) => {
  if (name in times) return;
  times[name] = null;
  requestAnimationFrame(() => setTimeout(() => (times[name] = performance.now())));
};
addEventListener("submit", () => (times.submitted = performance.now()), true);
new MutationObserver(() => {
  if (document.querySelector("input[name=token]")) markAfterPaint("form");
  if (document.querySelector("tr[data-vm]")) markAfterPaint("firstRows");
  if (document.querySelector(".vm-list[aria-busy=false]")) markAfterPaint("allRows");
}).observe(document, { childList: true, subtree: true, attributeFilter: ["aria-busy"] });
"""
# The first half of the frames moves as a mouse wheel does. The second half drags the scroll bar to
# the end, which replaces every row in every frame. The measurement ends when the last rows are
# complete.
_SCROLL = """async (frames) => {
  const list = document.querySelector(".vm-scroll");
  const longTasks = [];
  const observer = new PerformanceObserver((found) => longTasks.push(...found.getEntries()));
  observer.observe({ type: "longtask" });
  const nextFrame = () => new Promise(requestAnimationFrame);
  for (let frame = 1; frame <= frames; frame++) {
    const dragged = (2 * frame - frames) / frames;
    list.scrollTop = dragged > 0 ? dragged * list.scrollHeight : frame * 120;
    await nextFrame();
  }
  do await nextFrame();
  while (list.querySelector("tr.brief"));
  await nextFrame();
  longTasks.push(...observer.takeRecords());
  const lastRow = [...list.querySelectorAll("tr[data-vm]")].at(-1);
  return { longTasks: longTasks.length, lastLine: Number(lastRow.ariaRowIndex) - 1 };
}"""


class Round(NamedTuple):
    """The figures of one round. The times of the rows count from the submission of the token."""

    page_load_seconds: float
    first_rows_seconds: float
    all_rows_seconds: float
    scroll_cpu_ms_per_frame: float
    long_tasks: int


def run(*, quick: bool, progress: Progress) -> Report:
    """Measure the case. The names of the results begin with ``list_``."""
    vms, rounds, frames = (500, 1, 40) if quick else (10_000, 5, 300)
    measured = []
    try:
        with fleet(vms) as running, chromium() as browser:
            version = browser.version
            for number in range(rounds):
                measured.append(_measure_round(browser, running, vms, frames))
                progress(f"list, round {number}: {measured[-1]}")
    except (BlixardError, DaemonFailed) as error:
        raise CannotMeasure(str(error)) from error
    median = Round(*map(statistics.median, zip(*measured, strict=True)))
    total = median._replace(long_tasks=sum(round_.long_tasks for round_ in measured))
    return Report(
        name="ui",
        runs=rounds,
        results={"list_vms": vms, **{f"list_{k}": value for k, value in total._asdict().items()}},
        versions={"chromium": version},
        targets=(
            Target(
                what=f"first rows of {vms} VMs: seconds after sign-in",
                value=total.first_rows_seconds,
                op="<=",
                target=FIRST_ROWS_SECONDS_MAX,
            ),
            Target(
                what=f"scrolling through {vms} VMs: long tasks in all rounds",
                value=total.long_tasks,
                op="<=",
                target=0,
            ),
        ),
    )


def _measure_round(browser: Browser, running: Fleet, vms: int, frames: int) -> Round:
    with Visit(browser, running.daemon.https_endpoint) as visit:
        visit.context.add_init_script(_RECORD_TIMES)
        page = visit.open("/vms")
        page.get_by_label("API token").fill(running.token)
        page.keyboard.press("Enter")
        page.wait_for_function("() => times.firstRows && times.allRows")
        times = page.evaluate("times")
        wait_loaded(page)
        cpu_ms_per_frame, long_tasks = _scroll(page, vms, frames)
    return Round(
        page_load_seconds=times["form"] / 1000,
        first_rows_seconds=(times["firstRows"] - times["submitted"]) / 1000,
        all_rows_seconds=(times["allRows"] - times["submitted"]) / 1000,
        scroll_cpu_ms_per_frame=cpu_ms_per_frame,
        long_tasks=long_tasks,
    )


def _scroll(page: Page, vms: int, frames: int) -> tuple[float, int]:
    """Return the CPU time of the page's main thread per frame, and the number of long tasks."""
    debugger = page.context.new_cdp_session(page)
    debugger.send("Performance.enable", {"timeDomain": "threadTicks"})

    def task_seconds() -> float:
        metrics = debugger.send("Performance.getMetrics")["metrics"]
        return float(next(row["value"] for row in metrics if row["name"] == "TaskDuration"))

    before = task_seconds()
    scrolled = page.evaluate(_SCROLL, frames)
    cpu_seconds = task_seconds() - before
    if scrolled["lastLine"] != vms:
        raise CannotMeasure(f"the list ends at row {scrolled['lastLine']} instead of {vms}")
    return 1000 * cpu_seconds / frames, scrolled["longTasks"]
