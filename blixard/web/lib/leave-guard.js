// Asks the user before unsaved input is discarded, or before work that needs the page is cancelled.
import { useLayoutEffect, useRef } from "preact/hooks";

const DISCARD_INPUT = "Your input is not saved. Discard it?";

/**
 * Each guard returns its question, or "" if nothing would be lost.
 * @type {Set<() => string>}
 */
const guards = new Set();

const pendingQuestion = () => [...guards].map((guard) => guard()).findLast(Boolean);

/** @param {string | undefined} question */
const ask = (question) => !question || confirm(question);

export const hasUnsavedWork = () => Boolean(pendingQuestion());

/** Returns whether the screen and its dialogs may be closed. */
export const confirmLeave = () => ask(pendingQuestion());

addEventListener("beforeunload", (event) => {
  if (hasUnsavedWork()) event.preventDefault();
});

/** Asks before the tab is closed or reloaded, until the returned function is called. */
export function holdTab() {
  const hold = (/** @type {Event} */ event) => event.preventDefault();
  addEventListener("beforeunload", hold);
  return () => removeEventListener("beforeunload", hold);
}

/**
 * Guards a form against navigation and reloads. Attach the returned `onInput` to an element around the fields.
 * @param {object} state
 * @param {string | false} [state.running] the name of the work that leaving would cancel
 * @param {boolean} [state.submitted] the fields have nothing left to save
 * @param {boolean} [state.changed] the form has changes, even if no field has received input
 * @param {string} [state.loss] the question to ask in any case, because leaving loses something other than input
 */
export function useLeaveGuard({ running, submitted, changed, loss }) {
  // This is not state, because drawing a checkbox between its "input" and "change" events would undo the click.
  const hasInput = useRef(false);
  const question = () => {
    if (loss) return loss;
    if (running) return `“${running}” has not finished, and stops if you leave. Leave anyway?`;
    return (changed || hasInput.current) && !submitted ? DISCARD_INPUT : "";
  };
  useLayoutEffect(() => {
    guards.add(question);
    return () => void guards.delete(question);
  });
  return {
    onInput: () => {
      hasInput.current = true;
    },
    confirmClose: () => ask(question()),
  };
}
