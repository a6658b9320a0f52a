import { useState } from "preact/hooks";
import { html } from "../../lib/html.js";
import { useLeaveGuard } from "../../lib/leave-guard.js";
import { Button } from "../buttons.js";
import { Dialog } from "../dialog.js";
import { FieldErrors, TextField } from "../fields.js";
import { ConfirmButton, obstacleOf } from "./confirm-button.js";
import { ChangePlan, callsOf, Equivalents, WarningCount } from "./preview.js";
import { useChange, WORK_CONTINUES } from "./use-change.js";

/**
 * @typedef {object} ChangeDialogProps
 * @property {string} title
 * @property {string} confirm the label of the button, a verb
 * @property {string} [dismiss] the label of the other button, if "Cancel" would be ambiguous
 * @property {boolean} [danger] marks a change that destroys data or interrupts a guest
 * @property {boolean} [hasLongPlan] shows the plan beside the fields, where it needs no scrolling
 * @property {string} [typeToConfirm] a text that the user must type first
 * @property {() => void} onClose
 * @property {Children} [children] the fields
 */

/**
 * The dialog for every change. It shows the fields, the plan from a dry run, and the equivalent task and command.
 * @param {ChangeDialogProps & import("./use-change.js").ChangeOptions} props
 */
export function ChangeDialog({
  title,
  confirm,
  dismiss = "Cancel",
  danger,
  hasLongPlan,
  typeToConfirm = "",
  onClose,
  children,
  ...options
}) {
  const [typed, setTyped] = useState("");
  const change = useChange({
    ...options,
    onDone: (reply) => {
      onClose();
      options.onDone?.(reply);
    },
  });
  const ready = change.ready && (!typeToConfirm || typed.trim() === typeToConfirm);
  const guard = useLeaveGuard({ running: change.busy && options.cancellable && title, submitted: change.busy });
  const continues = change.busy && !options.cancellable;
  const plan = html`<${ChangePlan} change=${change} />`;
  const equivalents = html`<${Equivalents} calls=${callsOf(change)} />`;
  const footer = html`
    ${continues ? html`<span class="grow muted" role="status">${WORK_CONTINUES}</span>` : html`<${WarningCount} change=${change} />`}
    <${Button} onClick=${onClose}>${continues ? "Close" : dismiss}<//>
    <${ConfirmButton} danger=${danger} busy=${change.busy} obstacle=${obstacleOf(change) || (!ready && "The confirmation is missing.")}>${confirm}<//>
  `;
  return html`
    <${Dialog}
      title=${title}
      size="wide"
      data-change=${options.kind}
      guard=${guard}
      footer=${footer}
      onClose=${onClose}
      onSubmit=${() => ready && change.submit()}
    >
      <div class="change-columns">
        <div class="stack">
          <${FieldErrors.Provider} value=${change.error}>
            ${children && html`<fieldset class="stack" disabled=${change.busy}>${children}</fieldset>`}
          <//>
          ${!hasLongPlan && plan}
          ${typeToConfirm && html`<${TextField} label=${`Type ${typeToConfirm} to confirm`} name="confirmation" value=${typed} onChange=${setTyped} />`}
        </div>
        ${hasLongPlan ? html`<div class="stack">${plan}${equivalents}</div>` : equivalents}
      </div>
    <//>
  `;
}
