import { navigate } from "../../app/router.js";
import { WORK_CONTINUES } from "../../components/change/use-change.js";
import { Button, Card, ChangePreview, FieldErrors } from "../../components/index.js";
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
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    change.submit();
  };
  return html`
    <form class="vm-form" onSubmit=${submit} onInput=${guard.onInput}>
      <${FieldErrors.Provider} value=${change.error}>
        <fieldset class="stack" disabled=${change.busy}>${children}</fieldset>
      <//>
      <${Card} class="vm-form-preview">
        <${ChangePreview} change=${change} />
        <div class="row end vm-form-buttons">
          ${change.busy && html`<span class="grow muted" role="status">${WORK_CONTINUES}</span>`}
          <${Button} onClick=${() => navigate(cancel)}>${change.busy ? "Close" : "Cancel"}<//>
          <${Button} type="submit" kind="primary" busy=${change.busy} disabled=${!change.ready} data-confirm="">${confirm}<//>
        </div>
      <//>
    </form>
  `;
}
