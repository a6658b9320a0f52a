// The button that submits a change, and the reason why it is disabled.
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "../../lib/html.js";
import { Button } from "../buttons.js";

/**
 * Returns the label of the first field whose text cannot be parsed. Such text never reaches the request, so the plan
 * would silently omit the field.
 * @param {{current: HTMLElement | null}} inForm the form, or an element in it
 */
export function useInvalidField(inForm) {
  const [label, setLabel] = useState("");
  useLayoutEffect(() => {
    const form = inForm.current?.closest("form");
    if (!form) return;
    // Only the field is drawn again when its text becomes invalid, which adds its message to the form.
    const observer = new MutationObserver(() => {
      const inputs = /** @type {HTMLInputElement[]} */ ([...form.querySelectorAll(":enabled.input")]);
      setLabel(inputs.find((input) => input.validity.customError)?.labels?.[0]?.textContent ?? "");
    });
    observer.observe(form, { subtree: true, attributeFilter: ["aria-invalid"], childList: true });
    return () => observer.disconnect();
  }, []);
  return label;
}

/** @param {{currentTarget: HTMLButtonElement}} event */
function revealError({ currentTarget }) {
  currentTarget.form?.querySelector("[role=alert]")?.scrollIntoView({ block: "nearest" });
}

/**
 * Returns why a change cannot be submitted, or nothing if it can.
 * @param {import("./use-change.js").Change} change
 */
export function obstacleOf({ options, dryRun }) {
  if (!options.request) return "Input is missing, or nothing was edited.";
  if (dryRun.pending) return "Waiting for the plan.";
  // A long form can push the error out of view.
  return dryRun.error && html`<${Button} kind="quiet" icon="danger" onClick=${revealError}>Not possible: see why<//>`;
}

/**
 * @param {object} props
 * @param {Children} props.obstacle why the button is disabled
 * @param {boolean} props.busy
 * @param {boolean} [props.danger]
 * @param {Children} props.children the label
 */
export function ConfirmButton({ obstacle, busy, danger, children }) {
  const id = useId();
  const note = useRef(null);
  const invalid = useInvalidField(note);
  const reason = !busy && (invalid ? `Correct the field “${invalid}”.` : obstacle);
  return html`
    <span id=${id} ref=${note} class="confirm-reason muted small">${reason}</span>
    <${Button} type="submit" kind=${danger ? "danger" : "primary"} busy=${busy} disabled=${Boolean(reason)} aria-describedby=${id} data-confirm="">
      ${children}
    <//>
  `;
}
