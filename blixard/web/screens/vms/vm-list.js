import { useMemo, useState } from "preact/hooks";
import { href, setQuery } from "../../app/router.js";
import { Button, Empty, Loading, Page } from "../../components/index.js";
import { count, number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useSynced, useVmCount, useVms } from "../../store/cluster.js";
import { useIdentity } from "../../store/session.js";
import { useUsage } from "../../store/usage.js";
import { nameKey, sortVms, toLines } from "./arrange.js";
import { BulkActions, hasBulkActions } from "./bulk-actions.js";
import { COLUMNS, columnsFor } from "./columns.js";
import { ExportButton } from "./export-dialog.js";
import { Filters, useFacets } from "./filters.js";
import { vmFilter } from "./query.js";
import { useSelection } from "./selection.js";
import { VmTable } from "./vm-table.js";

/** Sorting by usage ranks this many of the busiest VMs. The other VMs count as idle. */
const RANKED_VMS = 1000;

/**
 * @param {Schema<"VmSummary">[]} vms sorted by name
 * @param {string} order the ID of a column, with a leading "-" for descending order
 */
function useSorted(vms, order) {
  const id = order.replace(/^-/, "");
  const usage = useUsage(id === "cpu" || id === "memory" ? { order: id, limit: RANKED_VMS } : null).vms;
  return useMemo(() => {
    const sortValue = COLUMNS.find((column) => column.id === id)?.sort;
    if (!sortValue || order === "name") return vms;
    return sortVms(vms, (vm) => sortValue(vm, usage.get(vm.name)), order !== id);
  }, [vms, order, usage]);
}

function DeletedVmsButton() {
  return html`<${Button} icon="restore" href=${href("deleted-vms")} needs="VmService/ListDeletedVms">Deleted VMs<//>`;
}

function CreateButtons() {
  return html`
    <${Button} icon="image" href=${href("create-vm", { source: "iso" })} needs="VmService/CreateVm">Install from ISO<//>
    <${Button} kind="primary" icon="plus" href=${href("create-vm")} needs="VmService/CreateVm">Create VM<//>
  `;
}

/** @param {{synced: boolean, filtered: boolean}} props */
function NoRows({ synced, filtered }) {
  if (!synced) return html`<${Loading} />`;
  if (!filtered) {
    return html`<${Empty} icon="vm" title="No VMs yet">VMs appear here as soon as they are created, also by Ansible or the command line.<//>`;
  }
  const clear = html`<${Button} onClick=${() => setQuery({ q: "" })}>Clear the filter<//>`;
  return html`
    <${Empty} icon="search" title="No VMs match" action=${clear}>
      Filter by text, or by <code>state:running</code>, <code>host:NAME</code>, <code>tenant:NAME</code>,${" "}
      <code>image:NAME</code> or <code>label:KEY=VALUE</code>.
    <//>
  `;
}

/** @param {import("../../app/routes.js").ScreenProps} props */
export default function VmList({ query: { q = "", group = "", sort = "name" } }) {
  const byName = useVms();
  const total = useVmCount();
  const synced = useSynced();
  const identity = useIdentity();
  const [collapsed, setCollapsed] = useState(/** @type {Set<string>} */ (new Set()));

  const all = useMemo(() => sortVms([...byName.values()], nameKey), [byName]);
  const matching = useSorted(
    useMemo(() => all.filter(vmFilter(q)), [all, q]),
    sort,
  );
  const lines = useMemo(() => toLines(matching, group, collapsed), [matching, group, collapsed]);
  const selection = useSelection(matching, lines);
  const facets = useFacets(all);
  const hasTenants = facets.tenants.length > 1;
  const columns = useMemo(() => columnsFor(hasTenants), [hasTenants, identity]);

  /** @param {string} value */
  const toggleGroup = (value) => {
    const next = new Set(collapsed);
    if (!next.delete(value)) next.add(value);
    setCollapsed(next);
  };
  const running = all.filter((vm) => vm.state === "running").length;
  const summary = !synced
    ? `Loading ${total ? count(total, "VM") : "VMs"}…`
    : q.trim()
      ? `${number(matching.length)} of ${count(all.length, "VM")}`
      : `${count(all.length, "VM")}, ${number(running)} running`;
  const exported = selection.vms.length || !q.trim() ? selection.vms : matching;
  const table = html`
    <${VmTable}
      vms=${matching}
      lines=${lines}
      columns=${columns}
      view=${JSON.stringify([q, group, sort])}
      order=${sort}
      onSort=${(/** @type {string} */ order) => setQuery({ sort: order === "name" ? "" : order })}
      collapsed=${collapsed}
      onToggleGroup=${toggleGroup}
      selection=${hasBulkActions() ? selection : null}
    />
  `;
  return html`
    <${Page} title="Virtual machines" subtitle=${html`<span role="status">${summary}</span>`} actions=${html`<${DeletedVmsButton} /><${ExportButton} vms=${exported} tenants=${facets.tenants} /><${CreateButtons} />`} fill>
      <div class="card vm-list" aria-busy=${!synced}>
        ${selection.vms.length ? html`<${BulkActions} selection=${selection} />` : html`<${Filters} q=${q} group=${group} facets=${facets} />`}
        ${lines.length ? table : html`<${NoRows} synced=${synced} filtered=${all.length > 0} />`}
      </div>
    <//>
  `;
}
