import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { Button, Card, Loaded, Table } from "../../components/index.js";
import { dateTime, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { actionsOf, changedFields, resultBadge } from "../audit/record.js";

/** @typedef {Schema<"AuditEvent">} AuditEvent */

const PAGE_SIZE = 50;

/** @type {Column<AuditEvent>[]} */
const COLUMNS = [
  { id: "time", label: "Time", cell: ({ at_ms }) => dateTime(at_ms) },
  {
    id: "change",
    label: "Change",
    cell: (event) => html`
      ${actionsOf(event).map(words).join(", ")}${" "}${event.code && event.code !== "ok" && resultBadge(event)}
      <div class="muted small vm-text">${changedFields(event)}</div>
      <div class="muted small vm-text narrow-only">By ${event.principal}</div>
    `,
  },
  {
    id: "principal",
    label: "By",
    wide: true,
    cell: ({ principal, caller }) =>
      html`<span class="vm-text">${principal}</span><div class="muted small vm-text">${caller}</div>`,
  },
];

/** @param {import("./vm.js").TabProps} props */
export function History({ row }) {
  // The log index before which each visited page begins. The first page has no bound.
  const [bounds, setBounds] = useState(/** @type {number[]} */ ([]));
  const request = { name: row.name, limit: PAGE_SIZE, before_index: bounds.at(-1) };
  const result = useCall("VmService/ListVmEvents", request, { refresh: row });
  const oldest = result.data?.events[PAGE_SIZE - 1];
  const paging =
    (oldest || bounds.length > 0) &&
    html`
    <${Button} small disabled=${bounds.length === 0} onClick=${() => setBounds(bounds.slice(0, -1))}>Newer<//>
    <${Button} small disabled=${!oldest} onClick=${() => oldest && setBounds([...bounds, oldest.index])}>Older<//>
  `;
  /** @param {ReplyOf<"VmService/ListVmEvents">} reply */
  const table = ({ events }) =>
    html`<${Table} label="Changes" columns=${COLUMNS} rows=${events} empty="The audit log has no further changes of this VM." />`;
  return html`
    <${Card} title="History" subtitle="The VM's changes in the audit log, newest first" actions=${paging} flush>
      <${Loaded} result=${result}>${table}<//>
    <//>
  `;
}
