import { useState } from "preact/hooks";
import { setQuery } from "../../app/router.js";
import { Button, Card, Empty, Loading, Page, SearchInput, SelectField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useSynced } from "../../store/cluster.js";
import { useAllOperations } from "./all-operations.js";
import { byRelevance, isRunning, titleOf } from "./describe.js";
import { OperationTable } from "./operation-table.js";

const PAGE_SIZE = 100;
const FILTERS = [
  { value: "", label: "All states" },
  { value: "running", label: "Running" },
  { value: "completed", label: "Completed" },
  { value: "failed", label: "Failed" },
  { value: "cancelled", label: "Cancelled" },
];

/** @param {import("../../app/routes.js").ScreenProps} props */
export default function OperationList({ query: { q = "", show = "" } }) {
  const all = useAllOperations();
  const synced = useSynced();
  const [limit, setLimit] = useState(PAGE_SIZE);
  const operations = byRelevance(all.values()).filter((operation) => {
    const text = [titleOf(operation), operation.id, operation.source, operation.target, operation.principal].join(" ");
    const shown = !show || (show === "running" ? isRunning(operation) : operation.state === show);
    return shown && text.toLowerCase().includes(q.trim().toLowerCase());
  });
  const empty = all.size
    ? html`<${Empty} icon="search" title="No operations match" />`
    : html`
        <${Empty} icon="operations" title="No operations yet">
          An operation starts when you migrate, back up or restore a VM, drain a host or rebalance the cluster. It continues if you close this page.
        <//>
      `;
  return html`
    <${Page} title="Operations" subtitle="Migrations, drains, rebalances, backups, restores and drills">
      <div class="toolbar">
        <${SearchInput} label="Filter by VM, host or user" value=${q} onChange=${(/** @type {string} */ q) => setQuery({ q })} />
        <${SelectField} label="State" hideLabel options=${FILTERS} value=${show} onChange=${(/** @type {string} */ show) => setQuery({ show })} />
      </div>
      <${Card} flush>
        ${synced ? html`<${OperationTable} label="Operations" operations=${operations.slice(0, limit)} empty=${empty} />` : html`<${Loading} />`}
      <//>
      ${operations.length > limit && html`<div><${Button} onClick=${() => setLimit(limit + PAGE_SIZE)}>Show more<//></div>`}
    <//>
  `;
}
