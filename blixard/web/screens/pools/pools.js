// Storage pools: directories on a second disk or on a shared mount.
import { useCall } from "../../api/hooks.js";
import { Badge, Button, Card, Empty, Loaded, Menu, openDialog, Page, Table } from "../../components/index.js";
import { mib } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { DELETE, DeleteDialog, PoolDialog, SET } from "./dialogs.js";

/** @typedef {Schema<"Pool">} Pool */

/** @param {Schema<"PoolNode">} host */
const describeHost = ({ node, problem, size_mib, free_mib }) =>
  problem
    ? html`<div class="small">${node}: <${Badge} tone="danger">Unavailable<//> ${problem}</div>`
    : html`<div class="small">${node}: ${mib(free_mib)} of ${mib(size_mib)} free</div>`;

/** @type {Column<Pool>[]} */
const COLUMNS = [
  { id: "name", label: "Pool", sort: ({ spec }) => spec.name, cell: ({ spec }) => html`<strong>${spec.name}</strong>` },
  { id: "kind", label: "Kind", wide: true, cell: ({ spec }) => (spec.shared ? "Shared" : "Local") },
  { id: "path", label: "Path", wide: true, cell: ({ spec }) => spec.path },
  { id: "hosts", label: "Hosts", cell: ({ nodes }) => html`${nodes.map(describeHost)}` },
  { id: "tenant", label: "Tenant", wide: true, cell: ({ spec }) => spec.tenant || "All" },
  { id: "disks", label: "Disks", wide: true, sort: ({ disks }) => disks, cell: ({ disks }) => String(disks) },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: ({ spec }) =>
      html`<${Menu} iconOnly label=${`Actions for ${spec.name}`} items=${[
        { label: "Edit", icon: "edit", needs: SET, onSelect: () => openDialog(PoolDialog, { old: spec }) },
        {
          label: "Delete",
          icon: "delete",
          needs: DELETE,
          danger: true,
          onSelect: () => openDialog(DeleteDialog, { name: spec.name }),
        },
      ]} />`,
  },
];

export default function Pools() {
  const result = useCall("PoolService/ListPools", {}, { every: 30_000, refresh: useChanges("pools") });
  const create = html`<${Button} kind="primary" icon="plus" needs=${SET} onClick=${() => openDialog(PoolDialog, {})}>
    Create pool
  <//>`;
  const empty = html`<${Empty} icon="volume" title="No storage pools">A pool keeps disks on a second disk or on a shared mount.<//>`;
  return html`<${Page} title="Pools" actions=${create} subtitle="A disk without a pool is in its host's data directory.">
    <${Card} flush>
      <${Loaded} result=${result}>
        ${() => html`<${Table} label="Pools" columns=${COLUMNS} rows=${result.data?.pools ?? []} initialSort="name"
          empty=${empty} rowKey=${(/** @type {Pool} */ pool) => pool.spec.name} />`}
      <//>
    <//>
  <//>`;
}
