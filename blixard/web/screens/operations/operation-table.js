import { href } from "../../app/router.js";
import { Button, errorText, openDialog, Progress, State, Table, Time } from "../../components/index.js";
import { duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { elapsedText, isRunning, progressOf, scopeOf, stateOf, titleOf } from "./describe.js";
import { CancelDialog } from "./dialogs.js";

/** @typedef {Schema<"Operation">} Operation */

/** @param {{operation: Operation, small?: boolean}} props */
export function CancelButton({ operation, small }) {
  if (!isRunning(operation)) return null;
  return html`
    <${Button}
      small=${small}
      needs=${operation.kind === "offsite_copy" ? "OffsiteCopyService/SetOffsiteCopy" : "OperationService/CancelOperation"}
      disabled=${operation.cancelling}
      aria-label=${`Cancel: ${titleOf(operation)}`}
      onClick=${() => openDialog(CancelDialog, { operation })}
    >
      ${operation.cancelling ? "Cancelling…" : "Cancel"}
    <//>
  `;
}

/** @param {Operation} operation */
function result(operation) {
  if (isRunning(operation)) return html`<${Progress} label=${titleOf(operation)} ...${progressOf(operation)} />`;
  if (operation.state !== "completed") return html`<span class="muted small">${errorText(operation)}</span>`;
  const downtime = operation.progress.downtime_ms;
  return html`<span class="muted">${elapsedText(operation)}${downtime > 0 && `, downtime ${duration(downtime / 1000)}`}</span>`;
}

/** @type {Column<Operation>[]} */
const COLUMNS = [
  {
    id: "title",
    label: "Operation",
    cell: (operation) => html`<a class="name-link" href=${href("operations", operation.id)}>${titleOf(operation)}</a>`,
  },
  { id: "state", label: "State", cell: (operation) => html`<${State} value=${stateOf(operation)} />` },
  {
    id: "scope",
    label: "Scope",
    wide: true,
    cell: (operation) => html`<span class="nowrap">${scopeOf(operation)}</span>`,
  },
  { id: "result", label: "Progress", wide: true, width: "26%", cell: result },
  { id: "principal", label: "Started by", wide: true, cell: (operation) => operation.principal },
  { id: "started", label: "Started", cell: (operation) => html`<${Time} ms=${operation.created_at_ms} />` },
  {
    id: "cancel",
    label: "Actions",
    hideLabel: true,
    wide: true,
    align: "end",
    cell: (operation) => html`<${CancelButton} operation=${operation} small />`,
  },
];

/** @param {{label: string, operations: Operation[], empty?: Children}} props */
export function OperationTable({ label, operations, empty }) {
  const rowKey = (/** @type {Operation} */ operation) => operation.id;
  return html`<${Table} label=${label} columns=${COLUMNS} rows=${operations} rowKey=${rowKey} empty=${empty} />`;
}
