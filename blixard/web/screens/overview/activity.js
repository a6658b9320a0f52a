import { useItems } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import { Card, Loaded, Loading, Meter, Table, Time, VmLink } from "../../components/index.js";
import { bytes, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useOperations, useVms } from "../../store/cluster.js";
import { can } from "../../store/session.js";
import { useUsage } from "../../store/usage.js";
import { actionsOf } from "../audit/record.js";
import { byRelevance, stateOf, titleOf } from "../operations/describe.js";

const LISTED = 6;
/** Reading the audit log asks every node, so it is not repeated for each change. */
const AUDIT_POLL_MS = 30_000;
const AUDIT_REQUEST = { newest_first: true, limit: 200, result: "ok" };

/** @param {{entries: {key: string, text: Children, who: string, ms: number}[]}} props */
function Feed({ entries }) {
  if (!entries.length) return html`<p class="empty muted">No recent changes.</p>`;
  const rows = entries.slice(0, LISTED).map(
    ({ key, text, who, ms }) => html`
      <li key=${key}>
        <div class="grow truncate">${text} <span class="muted small">by ${who}</span></div>
        <span class="muted small"><${Time} ms=${ms} /></span>
      </li>
    `,
  );
  return html`<ul class="feed plain-list">${rows}</ul>`;
}

function AuditFeed() {
  const result = useItems("AuditService/ListAuditEvents", AUDIT_REQUEST, { every: AUDIT_POLL_MS });
  const vms = useVms();
  /** @param {Schema<"ListAuditEventsReply">[]} items */
  const render = (items) => {
    // Records of the daemons' own steps have no API method of the form "Service/Method".
    const changes = items.map(({ event }) => event).filter((event) => event.index > 0 && event.method.includes("/"));
    const entries = changes.map((event) => {
      const { hash, resource, principal, at_ms } = event;
      const name = resource.replace(/^[\w-]+[:/]/, "");
      const subject =
        resource.startsWith("vm") && vms.has(name) ? html`<${VmLink} name=${name} />` : html`<strong>${name}</strong>`;
      return {
        key: hash,
        text: html`${words(actionsOf(event)[0].replace(/^Backup/, "BackUp"))} ${subject}`,
        who: principal.replace(/ (\(|from ).*/, ""),
        ms: at_ms,
      };
    });
    return html`<${Feed} entries=${entries} />`;
  };
  return html`<${Loaded} result=${result}>${render}<//>`;
}

/** Shows the audit log. Users who may not read it get the recent operations. */
export function RecentChanges() {
  const operations = byRelevance(useOperations().values());
  if (can("AuditService/ListAuditEvents")) {
    return html`<${Card} title="Recent changes" actions=${html`<a href=${href("audit")}>Audit log</a>`} flush><${AuditFeed} /><//>`;
  }
  const entries = operations.slice(0, LISTED).map((operation) => ({
    key: operation.id,
    text: html`<a href=${href("operations", operation.id)}>${titleOf(operation)}</a>: ${words(stateOf(operation)).toLowerCase()}`,
    who: operation.principal,
    ms: operation.since_ms,
  }));
  return html`<${Card} title="Recent operations" flush><${Feed} entries=${entries} /><//>`;
}

/** @type {Column<[string, Schema<"Usage">]>[]} */
const BUSIEST_COLUMNS = [
  { id: "name", label: "VM", cell: ([name]) => html`<${VmLink} name=${name} />` },
  {
    id: "cpu",
    label: "vCPUs in use",
    width: "45%",
    cell: ([name, { cpu_percent, cpus }]) => {
      const text = `${((cpu_percent * cpus) / 100).toFixed(1)} of ${cpus}`;
      return html`<${Meter} label=${`CPU of ${name}`} value=${cpu_percent} max=${100} text=${text} stacked=${false} />`;
    },
  },
  {
    id: "memory",
    label: "Memory",
    align: "end",
    cell: ([, usage]) => html`<span class="nowrap">${bytes(usage.memory_used_bytes)}</span>`,
  },
];

export function BusiestVms() {
  const { vms, loading } = useUsage({ order: "cpu", limit: 5 });
  const empty = loading ? html`<${Loading} />` : "Usage appears within 20 seconds after a VM starts.";
  return html`
    <${Card} title="Busiest VMs" actions=${html`<a href=${href("vms", { sort: "-cpu" })}>All VMs</a>`} flush>
      <${Table} label="Busiest VMs" columns=${BUSIEST_COLUMNS} rows=${[...vms]} empty=${empty} />
    <//>
  `;
}
