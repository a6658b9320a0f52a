"""Checks a page with axe-core, and for content that is wider than the screen."""

from __future__ import annotations

from functools import cache

from playwright.sync_api import Frame, Page

from tests.support.programs.daemon import ROOT

AXE = ROOT / "scripts/web/node_modules/axe-core/axe.min.js"
FAILING_IMPACTS = ("serious", "critical")

_COLOR_RULES = ["color-contrast", "link-in-text-block"]
_RUN_AXE = """async (options) => {
  const { violations } = await axe.run(document, { resultTypes: ["violations"], ...options });
  return violations.flatMap((rule) => rule.nodes.map((node) => ({
    impact: node.impact,
    text: `${rule.id} at ${node.target.join(" ")}: ${node.failureSummary}`,
  })));
}"""


@cache
def _axe_source() -> str:
    assert AXE.exists(), "axe-core is not installed. Run scripts/check-web --install"
    return AXE.read_text()


def accessibility_findings(page: Page | Frame, *, colors_only: bool = False) -> list[str]:
    """Return axe-core's serious and critical findings for the page as it is displayed now.

    :param colors_only: run only the rules that depend on the theme.
    """
    if not page.evaluate("'axe' in window"):
        # The Content Security Policy forbids a script element, but not the debugger's evaluation.
        page.evaluate(f"() => {{ {_axe_source()} }}")
    found = page.evaluate(
        _RUN_AXE, {"iframes": False} | ({"runOnly": _COLOR_RULES} if colors_only else {})
    )
    return [finding["text"] for finding in found if finding["impact"] in FAILING_IMPACTS]


def assert_accessible(page: Page | Frame) -> None:
    """Assert that axe-core has no serious or critical finding."""
    findings = accessibility_findings(page)
    assert not findings, f"axe-core on {page.url}:\n" + "\n".join(findings)


def horizontal_overflow(page: Page) -> int:
    """Return by how many pixels the document, the screen or a dialog would scroll sideways."""
    return int(
        page.evaluate("""Math.max(...[...document.querySelectorAll("html, main, .dialog-body")]
          .map((element) => element.scrollWidth - element.clientWidth))""")
    )
