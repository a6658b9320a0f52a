// The audit log: committed changes and denied calls, newest first.
import { useMemo, useState } from "preact/hooks";
import { setQuery } from "../../app/router.js";
import {
  Button,
  Card,
  Checkbox,
  Dialog,
  Empty,
  Facts,
  IconButton,
  Loaded,
  Notice,
  openDialog,
  Page,
  SelectField,
  Table,
  TextField,
} from "../../components/index.js";
import { count, dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { loadStyles } from "../../lib/styles.js";
import { isInternal, useAuditPages } from "./pages.js";
import { actionsOf, changedFields, resultBadge } from "./record.js";

await loadStyles(new URL("./audit.css", import.meta.url));

/** @typedef {Schema<"AuditEvent">} AuditEvent */

const HOUR_MS = 3_600_000;
/** @type {Record<string, number>} */
const PERIODS_MS = { hour: HOUR_MS, day: 24 * HOUR_MS, week: 7 * 24 * HOUR_MS, month: 30 * 24 * HOUR_MS };
const PERIODS = [
  { value: "", label: "Any time" },
  ...Object.keys(PERIODS_MS).map((value) => ({ value, label: `Last ${value}` })),
];
const RESULTS = [
  { value: "", label: "Any result" },
  { value: "ok", label: "Succeeded" },
  { value: "refused", label: "Refused" },
];
const NO_FILTER = { principal: "", method: "", vm: "", tenant: "", result: "", period: "" };

/** @type {Column<AuditEvent>[]} */
const COLUMNS = [
  {
    id: "time",
    label: "Time",
    wide: true,
    cell: (event) => html`<span class="nowrap">${dateTime(event.at_ms)}</span>`,
  },
  { id: "principal", label: "Principal", wide: true, cell: (event) => event.principal },
  {
    id: "action",
    label: "Action",
    cell: (event) => html`${actionsOf(event).join(", ")}
      <div class="small muted narrow-only">${event.resource}<br />${event.principal}<br />${dateTime(event.at_ms)}</div>`,
  },
  { id: "resource", label: "Resource", wide: true, cell: (event) => event.resource },
  { id: "result", label: "Result", cell: resultBadge },
  {
    id: "details",
    label: "Details",
    hideLabel: true,
    align: "end",
    cell: (event) => html`<${IconButton} icon="info" label=${`Details of ${event.method} at ${dateTime(event.at_ms)}`}
      onClick=${() => openDialog(EventDialog, { event })} />`,
  },
];

/** @param {{query: Record<string, string>}} props */
export default function Audit({ query }) {
  const { principal, method, vm, tenant, result, period } = { ...NO_FILTER, ...query };
  // A search for an action must be complete, and a drain stops VMs too.
  const withInternal = Boolean(query.internal || method);
  const sinceMs = useMemo(() => (PERIODS_MS[period] ? Date.now() - PERIODS_MS[period] : 0), [period]);
  const pages = useAuditPages({ principal, method, vm, tenant, result, since_ms: sinceMs }, withInternal);
  const events = pages.data?.events.filter((event) => withInternal || !isInternal(event)) ?? [];
  const applied = { principal, method, vm, tenant, result, period };
  const empty = Object.values(applied).some(Boolean)
    ? html`<${Empty} icon="search" title="No record matches the filter">Names must match completely.<//>`
    : html`<${Empty} title="The audit log is empty" />`;

  /** @param {NonNullable<typeof pages.data>} page */
  const body = ({ hasMore, unreadHosts }) => html`
    ${
      unreadHosts.length > 0 &&
      html`<${Notice} tone="warn" title="The log may be incomplete">
        The calls that ${unreadHosts.join(", ")} denied are missing, because the host does not respond.
      <//>`
    }
    <${Card} flush><${Table} label="Audit log" columns=${COLUMNS} rows=${events} empty=${empty} /><//>
    <div class="row spread" aria-busy=${pages.loading}>
      <span class="small muted" role="status">${events.length > 0 && count(events.length, "record")}</span>
      ${hasMore && html`<${Button} busy=${pages.loading} onClick=${pages.more}>Load older records<//>`}
    </div>`;
  const actions = html`
    <${Checkbox} label="Show the daemons' own changes" name="internal" value=${withInternal} disabled=${Boolean(method)}
      onChange=${(/** @type {boolean} */ shown) => setQuery({ internal: shown && "yes" })} />
    <${Button} icon="restart" onClick=${pages.reload}>Refresh<//>`;
  return html`<${Page} title="Audit log" subtitle="Committed changes and denied calls, newest first."
    actions=${actions}>
    <${Filters} key=${JSON.stringify(applied)} applied=${applied} />
    <${Loaded} result=${pages}>${body}<//>
  <//>`;
}

/**
 * Each search reads the log on every host, so the filter applies when the form is submitted and not on each keystroke.
 * @param {{applied: typeof NO_FILTER}} props
 */
function Filters({ applied }) {
  const [draft, setDraft] = useState(applied);
  /** @param {keyof typeof NO_FILTER} name */
  const bind = (name) => ({
    name,
    value: draft[name],
    onChange: (/** @type {string} */ value) => setDraft((current) => ({ ...current, [name]: value.trim() })),
  });
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    setQuery(draft);
  };
  return html`<form class="audit-filters" role="search" aria-label="Filter the audit log" onSubmit=${submit}>
    <${TextField} label="Principal" placeholder="Token name" ...${bind("principal")} />
    <${TextField} label="Action" placeholder="DeleteVm" ...${bind("method")} />
    <${TextField} label="VM" ...${bind("vm")} />
    <${TextField} label="Tenant" ...${bind("tenant")} />
    <${SelectField} label="Result" options=${RESULTS} ...${bind("result")} />
    <${SelectField} label="Period" options=${PERIODS} ...${bind("period")} />
    <div class="row">
      <${Button} type="submit">Filter<//>
      ${Object.values(applied).some(Boolean) && html`<${Button} kind="quiet" onClick=${() => setQuery(NO_FILTER)}>Clear<//>`}
    </div>
  </form>`;
}

/** @param {{event: AuditEvent, onClose: () => void}} props */
function EventDialog({ event, onClose }) {
  /** @param {string} text */
  const mono = (text) => text && html`<span class="mono small">${text}</span>`;
  const items = [
    ["Time", dateTime(event.at_ms)],
    ["Result", resultBadge(event)],
    ["Principal", event.principal],
    ["Client (unverified)", event.caller],
    ["Client address", mono(event.address)],
    ["Resource", event.resource],
    ["Tenant", event.tenant],
    ["Changed fields", changedFields(event)],
    ["Host", event.node],
    ["Log index", event.index],
    ["Request ID", mono(event.request_id)],
    ["Hash", mono(event.hash)],
  ].filter(([, value]) => value);
  return html`<${Dialog} title=${event.method} onClose=${onClose}><${Facts} items=${items} /><//>`;
}
