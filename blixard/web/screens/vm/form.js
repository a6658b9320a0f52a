import { useRef } from "preact/hooks";
import { navigate } from "../../app/router.js";
import { WORK_CONTINUES } from "../../components/change/use-change.js";
import {
  Button,
  Card,
  ChangePreview,
  ConfirmButton,
  FieldErrors,
  obstacleOf,
  useInvalidField,
} from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useLeaveGuard } from "../../lib/leave-guard.js";
import { loadStyles } from "../../lib/styles.js";

await loadStyles(new URL("./vm.css", import.meta.url));

/**
 * The layout of the VM form: the fields, and next to them the plan, the equivalents and the buttons.
 * @param {object} props
 * @param {import("../../components/change/use-change.js").Change} props.change
 * @param {string} props.confirm
 * @param {string} props.cancel The address to return to.
 * @param {Children} props.children
 */
export function VmForm({ change, confirm, cancel, children }) {
  const guard = useLeaveGuard({ changed: Boolean(change.options.request), submitted: change.busy });
  const form = useRef(null);
  const invalid = useInvalidField(form);
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    change.submit();
  };
  return html`
    <form class="vm-form" ref=${form} onSubmit=${submit} onInput=${guard.onInput}>
      <${FieldErrors.Provider} value=${change.error}>
        <fieldset class="stack" disabled=${change.busy}>${children}</fieldset>
      <//>
      <${Card} class="vm-form-preview">
        ${invalid ? html`<p class="muted">The plan and the task appear when all fields are valid.</p>` : html`<${ChangePreview} change=${change} />`}
        <div class="row end vm-form-buttons">
          ${change.busy && html`<span class="grow muted" role="status">${WORK_CONTINUES}</span>`}
          <${Button} onClick=${() => navigate(cancel)}>${change.busy ? "Close" : "Cancel"}<//>
          <${ConfirmButton} busy=${change.busy} obstacle=${obstacleOf(change)}>${confirm}<//>
        </div>
      <//>
    </form>
  `;
}
