import { Badge, HostLink, Labels, Meter, None, State, VmLink } from "../../components/index.js";
import { bytes, mib } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { LastBackup } from "../backups/coverage.js";
import { nameKey, naturalKey } from "./arrange.js";
import { problemsOf } from "./problems.js";

/** @typedef {Schema<"VmSummary">} Vm */
/** @typedef {Schema<"Usage"> | undefined} Usage */

/**
 * @typedef {object} VmColumn
 * @property {string} id
 * @property {string} label
 * @property {(vm: Vm, usage: Usage) => Children} cell
 * @property {(vm: Vm, usage: Usage) => string | number} [sort]
 * @property {string} [width]
 * @property {number} [from] the smallest width of the list at which the column is shown (see styles/screens.css)
 * @property {boolean} [descendingFirst]
 */

/** @param {Vm} vm */
function nameCell(vm) {
  const problem = problemsOf(vm).find(({ isState }) => !isState);
  const badge =
    problem &&
    html`
      <${Badge} tone=${problem.tone} icon=${problem.tone} title=${problem.message(vm) || problem.label}>
        <span class="badge-text">${problem.label}</span>
      <//>
    `;
  return html`<div class="vm-name" title=${vm.description || undefined}><${VmLink} name=${vm.name} />${badge}</div>`;
}

/** @type {VmColumn[]} */
export const COLUMNS = [
  { id: "name", label: "Name", cell: nameCell, sort: nameKey },
  {
    id: "state",
    label: "State",
    width: "7rem",
    cell: (vm) => html`<span title=${vm.message || undefined}><${State} value=${vm.state} /></span>`,
    sort: (vm) => vm.state,
  },
  {
    id: "node",
    label: "Host",
    width: "9%",
    from: 520,
    cell: (vm) => html`<${HostLink} name=${vm.node} />`,
    sort: (vm) => vm.node,
  },
  {
    id: "tenant",
    label: "Tenant",
    width: "6rem",
    from: 740,
    cell: (vm) => vm.tenant,
    sort: (vm) => vm.tenant,
  },
  {
    id: "cpu",
    label: "CPU",
    width: "7.5rem",
    from: 900,
    descendingFirst: true,
    cell: (vm, usage) =>
      usage ? html`<${Meter} label=${`CPU of ${vm.name}`} value=${usage.cpu_percent} max=${100} />` : html`<${None} />`,
    sort: (_, usage) => usage?.cpu_percent ?? -1,
  },
  {
    id: "memory",
    label: "Memory",
    width: "5.75rem",
    from: 1000,
    descendingFirst: true,
    cell: (_, usage) => (usage ? bytes(usage.memory_used_bytes) : html`<${None} />`),
    sort: (_, usage) => usage?.memory_used_bytes ?? -1,
  },
  {
    id: "size",
    label: "Size",
    width: "8.75rem",
    from: 1560,
    descendingFirst: true,
    cell: (vm) => html`<span class="muted">${vm.vcpus} vCPU · ${mib(vm.memory_mib)}</span>`,
    sort: (vm) => vm.memory_mib * 1024 + vm.vcpus,
  },
  {
    id: "address",
    label: "Address",
    width: "8.75rem",
    from: 1000,
    cell: ({ addresses }) =>
      addresses.length
        ? html`<span class="mono" title=${addresses.join("\n")}>${addresses[0]}</span>`
        : html`<${None} />`,
    sort: (vm) => naturalKey(vm.addresses[0] ?? "~"),
  },
  {
    id: "backup",
    label: "Last backup",
    width: "8.25rem",
    from: 740,
    cell: (vm) => html`<${LastBackup} backup=${vm.backup} />`,
    sort: (vm) => vm.backup?.last?.at_ms ?? 0,
  },
  { id: "labels", label: "Labels", width: "15%", from: 1160, cell: (vm) => html`<${Labels} labels=${vm.labels} />` },
];

/**
 * Returns the columns to show. Unless the list is wide, the tenant takes the place of the memory usage.
 * @param {boolean} hasTenants
 */
export function columnsFor(hasTenants) {
  if (!hasTenants) return COLUMNS.filter(({ id }) => id !== "tenant");
  return COLUMNS.map((column) => (column.id === "memory" ? { ...column, from: 1380 } : column));
}
