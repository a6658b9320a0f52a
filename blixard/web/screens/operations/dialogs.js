import { useState } from "preact/hooks";
import { ChangeDialog, Checkbox, Notice } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { titleOf } from "./describe.js";

/** @typedef {{operation: Schema<"Operation">, onClose: () => void}} Props */

/** @param {Props} props */
export function CancelDialog({ operation, onClose }) {
  const summary =
    operation.kind === "migrate_vm"
      ? `The migration stops, and ${operation.name} stays on ${operation.source}. A migration that has already switched over completes.`
      : "No further VMs are migrated. VMs that have already migrated stay on their new hosts.";
  return html`
    <${ChangeDialog}
      kind="operation.cancel"
      title=${`Cancel: ${titleOf(operation)}`}
      confirm="Cancel the operation"
      dismiss="Keep it running"
      danger
      method="OperationService/CancelOperation"
      request=${{ id: operation.id }}
      summary=${summary}
      success="Cancelling the operation"
      onClose=${onClose}
    />
  `;
}

/** @param {Props} props */
export function ResolveDialog({ operation, onClose }) {
  const [hostIsOff, setHostIsOff] = useState(false);
  const { id, name, source, target } = operation;
  return html`
    <${ChangeDialog}
      kind="operation.resolve"
      title=${`Finish the migration of ${name}`}
      confirm="Finish the migration"
      danger
      method="OperationService/ResolveOperation"
      request=${hostIsOff ? { id, host_is_off: true } : null}
      summary=${`${name} resumes on ${target} without a confirmation from ${source}.`}
      success=${`Resuming ${name} on ${target}`}
      onClose=${onClose}
    >
      <${Notice} tone="warn" title="Risk of split brain">
        If ${source} is still running, the VM runs twice, and its two disks cannot be merged.
      <//>
      <${Checkbox} label=${`I have verified that ${source} is powered off`} name="host_is_off" value=${hostIsOff} onChange=${setHostIsOff} />
    <//>
  `;
}
