// All copies of a VM's data, best first.

import { useCall } from "../../api/hooks.js";
import { Badge, Card, Loaded, Notice, State, Table } from "../../components/index.js";
import { dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";

/** @import { TabProps } from "./vm.js" */
/** @typedef {Schema<"RecoveryPoint">} Point */

const KINDS = {
  disks: "Current disks",
  replica: "Replica",
  old_disk: "Old disk",
  backup: "Backup",
  offsite_backup: "Off-site backup",
};
const VERDICTS = {
  unchecked: { label: "Unchecked", tone: "neutral", isGood: true },
  verified: { label: "Verified", tone: "ok", isGood: true },
  drill_passed: { label: "Passed a drill", tone: "ok", isGood: true },
  source_unverified: { label: "Unverified after a failover", tone: "warn", isGood: false },
  drill_failed: { label: "Failed a drill", tone: "danger", isGood: false },
  source_damaged: { label: "Taken from a damaged disk", tone: "danger", isGood: false },
  damaged: { label: "Damaged", tone: "danger", isGood: false },
};

/**
 * Says why a listed backup is bad. A good backup has no verdict in that list.
 * @param {{backup: Schema<"VmBackup">}} props
 */
export function BadVerdict({ backup: { verdict, damage } }) {
  const text = damage ? `Damaged: ${damage}` : verdict && VERDICTS[verdict].label;
  return text && html`<div class="text-danger small vm-text">${text}</div>`;
}

/** @param {ReplyOf<"VmService/ListRecoveryPoints">} reply */
function pointsTable({ points }) {
  const best = points.find(({ reachable, verdict }) => reachable && VERDICTS[verdict].isGood);
  /** @type {Column<Point>[]} */
  const columns = [
    {
      id: "kind",
      label: "Copy",
      cell: (point) => html`
        <strong>${KINDS[point.kind]}</strong> ${point.store ? `in ${point.store}` : `on ${point.node}`}${" "}
        ${point === best && html`<${Badge} tone="ok">Best<//>`}
        ${!point.reachable && html`<${Badge} tone="warn">Unreachable<//>`}
        <div class="muted small vm-text">${point.message}</div>
      `,
    },
    { id: "id", label: "ID", wide: true, cell: ({ id }) => id && html`<code>${id}</code>` },
    { id: "time", label: "Data as of", cell: ({ at_ms }) => (at_ms ? dateTime(at_ms) : "") },
    {
      id: "verdict",
      label: "Verdict",
      cell: ({ verdict }) =>
        html`<${State} value=${verdict} tone=${VERDICTS[verdict].tone} label=${VERDICTS[verdict].label} />`,
    },
  ];
  const rowKey = (/** @type {Point} */ { kind, node, store, id }) => [kind, node, store, id].join(" ");
  return html`<${Table} label="Recovery points" columns=${columns} rows=${points} rowKey=${rowKey} />`;
}

/** @param {TabProps} props */
export function RecoveryPoints({ row: { name, node, state } }) {
  const refresh = `${node} ${state} ${useChanges("drills")}`;
  const result = useCall("VmService/ListRecoveryPoints", { name }, { refresh, every: 60_000 });
  return html`
    ${result.data?.warnings.map((warning) => html`<${Notice} tone="warn">${warning}<//>`)}
    <${Card} title="Recovery points" subtitle="All copies of the VM's data, best first" flush>
      <${Loaded} result=${result}>${pointsTable}<//>
    <//>
  `;
}
