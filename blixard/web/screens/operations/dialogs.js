import { useState } from "preact/hooks";
import { ChangeDialog, Checkbox, Notice } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { titleOf } from "./describe.js";

/** @typedef {{operation: Schema<"Operation">, onClose: () => void}} Props */

/** @param {Schema<"Operation">} operation */
function cancelSummary({ kind, name, source, schedule }) {
  if (kind === "migrate_vm") {
    return `The migration stops, and ${name} stays on ${source}. A migration that has already switched over completes.`;
  }
  if (kind === "backup_vm") {
    return `The backup stops, and earlier backups are not affected.${schedule && ` The schedule ${schedule} will try again unless you pause it.`}`;
  }
  if (kind === "restore_vm" || kind === "restore_disk") return "The restore stops, and no VM or volume is changed.";
  if (kind === "offsite_copy") return "The run stops. The next run reuses what was already uploaded.";
  if (kind === "drill_backup") return "The drill stops without a result, and its temporary VM is removed.";
  return "No further VMs are migrated. VMs that have already migrated stay on their new hosts.";
}

/** @param {Props} props */
export function CancelDialog({ operation, onClose }) {
  return html`
    <${ChangeDialog}
      kind="operation.cancel"
      title=${`Cancel: ${titleOf(operation)}`}
      confirm="Cancel the operation"
      dismiss="Keep it running"
      danger
      method="OperationService/CancelOperation"
      request=${{ id: operation.id }}
      summary=${cancelSummary(operation)}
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
