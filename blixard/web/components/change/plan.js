// Shows the reply of a dry run.
import { bytes, capitalize, duration, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { Diff } from "../code.js";
import { errorText, MessageLines, Notice } from "../feedback.js";
import { Icon } from "../icons.js";
import { Facts } from "../layout.js";
import { Table } from "../table.js";
import { needsRestart } from "./vm-update.js";

/** @typedef {Partial<Schema<"ApplyVmReply">> & {operation?: Schema<"Operation"> | null, notes?: string[]}} PlanReply */

const VERDICTS = {
  chosen: { icon: "ok", tone: "ok", text: "chosen" },
  possible: { icon: "minus", tone: "neutral", text: "possible" },
  refused: { icon: "cordon", tone: "warn", text: "refused" },
};

/** @type {Record<Schema<"PlannedWay">, string>} */
export const STEP_NAMES = {
  live: "Live migration",
  offline: "Offline migration",
  restart: "Migration with restart",
  shut_down: "Shut down",
  start: "Start",
  leave: "Stays on its host",
};

/**
 * Returns the row of `Facts` that names a live migration's data path, once the path is known.
 * @param {Schema<"Operation">} operation
 */
export function dataPathFact({ way, data_path }) {
  if (way !== "live" || !data_path) return false;
  const isNative = data_path.path === "native";
  const message = isNative ? data_path.compression_reason : data_path.reason;
  if (isNative && !message) return ["Data path", "Native TLS"];
  const memory = data_path.compression ? `compressed with ${data_path.compression}` : "not compressed";
  const name = isNative ? `Native TLS, memory ${memory}` : "Tunnel";
  return ["Data path", html`${name}<div class="muted small">${errorText({ message: message ?? "" })}</div>`];
}

/** @param {{items: {icon?: string, tone?: string, text: Children}[]}} props */
export function PlanList({ items }) {
  if (!items.length) return null;
  const rows = items.map(
    ({ icon = "arrow-right", tone = "neutral", text }) =>
      html`<li class="tone-${tone}"><${Icon} name=${icon} /><span>${text}</span></li>`,
  );
  return html`<ul class="plan-list">${rows}</ul>`;
}

/**
 * The reasons for a target are folded, because they take a line for each host.
 * @param {Schema<"OperationStep">} step
 */
function stepAction({ way, reason, target }) {
  const reasons = reason && html`<div class="muted small"><${MessageLines} text=${reason} /></div>`;
  return reason && target
    ? html`<details><summary>${STEP_NAMES[way]}</summary>${reasons}</details>`
    : html`${STEP_NAMES[way]}${reasons}`;
}

/** @param {{operation: Schema<"Operation">}} props */
function OperationPlan({ operation }) {
  const { source, target, progress, seconds_left, steps } = operation;
  const migration = operation.kind === "migrate_vm";
  /** @type {Column<Schema<"OperationStep">>[]} */
  const columns = [
    { id: "name", label: "VM", cell: (step) => html`<strong class="nowrap">${step.name}</strong>` },
    { id: "target", label: "To", cell: (step) => step.target },
    { id: "way", label: "Action", cell: stepAction },
  ];
  const facts = [
    migration && ["Method", STEP_NAMES[operation.way] ?? words(operation.way)],
    migration && ["Route", `${source} → ${target}`],
    migration && dataPathFact(operation),
    operation.replica && ["Replica", replicaText(operation.replica, source)],
    progress.bytes_total > 0 && ["Data to copy", bytes(progress.bytes_total)],
    (seconds_left > 0 || progress.bytes_total > 0) && [
      "Estimated time",
      seconds_left > 0 ? duration(seconds_left) : "Unknown: no comparable migration yet",
    ],
  ];
  return html`
    ${facts.some(Boolean) && html`<${Facts} items=${facts} />`}
    ${steps.length > 0 && html`<div class="plan-table"><${Table} label="Planned steps" columns=${columns} rows=${steps} /></div>`}
  `;
}

/**
 * Says how a migration uses the replica on its target.
 * @param {Schema<"ReplicaUse">} replica
 * @param {string} source
 */
function replicaText({ used, reason, changed_bytes }, source) {
  return used
    ? `Used: only ${bytes(changed_bytes)} of changed blocks are sent, and the disks on ${source} become the replica`
    : `Not used, so the complete disks are copied: ${reason}`;
}

/**
 * Shows the parts of a reply that the API's dry runs have in common.
 * @param {{reply: PlanReply}} props
 */
export function Plan({ reply }) {
  const { changed, actions = [], before = "", after = "", nodes = [], operation } = reply;
  const verdicts = nodes.map(({ node, verdict, reason }) => ({
    ...VERDICTS[verdict],
    text: html`<strong>${node}</strong> <span class="muted">${reason || VERDICTS[verdict].text}</span>`,
  }));
  // The dialog already shows the warnings, which an operation repeats in its notes.
  const notes = [...(operation?.notes ?? []), ...(reply.notes ?? [])].filter((note) => !reply.warnings?.includes(note));
  const unchanged = changed === false && !operation;
  const detailed = unchanged || actions.length > 0 || operation || (after && before !== after);
  return html`
    ${unchanged && html`<${PlanList} items=${[{ icon: "ok", text: "Nothing would change." }]} />`}
    ${!detailed && html`<${PlanList} items=${[{ icon: "ok", tone: "ok", text: "The dry run succeeded." }]} />`}
    <${PlanList} items=${actions.map((action) => ({ text: capitalize(action) }))} />
    ${operation && html`<${OperationPlan} operation=${operation} />`}
    <${PlanList} items=${notes.map((text) => ({ icon: "info", text: errorText({ message: text }) }))} />
    ${verdicts.length > 0 && html`<div class="muted small">Placement</div><${PlanList} items=${verdicts} />`}
    ${after && (before || actions.length === 0) && html`<${Diff} before=${before} after=${after} />`}
    ${needsRestart(reply) && html`<${Notice} tone="warn">The change takes effect after the VM is restarted.<//>`}
  `;
}
