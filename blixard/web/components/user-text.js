import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { classes, html } from "../lib/html.js";
import { Button } from "./buttons.js";

/**
 * Free text that a user wrote, with its line breaks and its writing direction. A long text is shortened at first.
 * @param {{text: string}} props
 */
export function UserText({ text }) {
  const ref = useRef(/** @type {HTMLElement | null} */ (null));
  const [expanded, setExpanded] = useState(false);
  const [overflows, setOverflows] = useState(false);
  useLayoutEffect(() => {
    const element = /** @type {HTMLElement} */ (ref.current);
    const observer = new ResizeObserver(() => setOverflows(element.scrollHeight > element.clientHeight + 1));
    observer.observe(element);
    return () => observer.disconnect();
  }, [text]);
  const toggle = html`
    <${Button} kind="quiet" small aria-expanded=${expanded} onClick=${() => setExpanded(!expanded)}>
      ${expanded ? "Show less" : "Show more"}
    <//>
  `;
  return html`
    <div ref=${ref} dir="auto" class=${classes("user-text", !expanded && "shortened")}>${text}</div>
    ${(overflows || expanded) && toggle}
  `;
}
