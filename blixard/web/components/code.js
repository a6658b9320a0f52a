import { useEffect, useState } from "preact/hooks";
import { diffLines } from "../lib/diff.js";
import { html } from "../lib/html.js";
import { Button } from "./buttons.js";

const CONTEXT_LINES = 1;
const DIFF_SIGNS = { same: " ", added: "+", removed: "-" };

/** @param {{text: string, label: string}} props `label` names the text, as in "Ansible task" */
export function CopyButton({ text, label }) {
  const [outcome, setOutcome] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setOutcome(""), 2000);
    return () => clearTimeout(timer);
  }, [outcome]);
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => setOutcome("Copied"),
      () => setOutcome("Blocked by the browser"),
    );
  return html`
    <${Button} kind="quiet" small icon=${outcome === "Copied" ? "check" : "copy"} onClick=${copy}>
      <span aria-live="polite">${outcome || "Copy"}</span><span class="visually-hidden">${` ${label}`}</span>
    <//>
  `;
}

/** @param {{label: string, text: string} & Record<string, unknown>} props other properties become attributes of the text */
export function CopyBlock({ label, text, ...attributes }) {
  return html`
    <div class="code-block">
      <div class="code-block-header">${label}<${CopyButton} text=${text} label=${label} /></div>
      <pre tabindex="0" ...${attributes}>${text}</pre>
    </div>
  `;
}

/**
 * Shows the lines that differ between two texts, with their neighbours.
 * @param {{before: string, after: string}} props
 */
export function Diff({ before, after }) {
  const lines = diffLines(before, after);
  const shown = lines.filter((_, index) =>
    lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1).some((line) => line.kind !== "same"),
  );
  if (!shown.length) return null;
  const rows = shown.map(
    ({ kind, text }) => html`<span class="diff-line ${kind}">${`${DIFF_SIGNS[kind]} ${text}`}</span>`,
  );
  return html`<div class="code-block diff"><pre tabindex="0">${rows}</pre></div>`;
}
