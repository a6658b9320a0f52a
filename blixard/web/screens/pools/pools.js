// Storage pools: directories on a second disk or on a shared mount, and pools of a Ceph cluster.
import { useCall } from "../../api/hooks.js";
import { Badge, Button, Card, Empty, Loaded, Menu, openDialog, Page, Table } from "../../components/index.js";
import { mib } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { ACCEPT_EMPTY, AcceptEmptyDialog, DELETE, DeleteDialog, PoolDialog, SET } from "./dialogs.js";

/** @typedef {Schema<"Pool">} Pool */

/** @param {Schema<"PoolNode">} host */
function describeFencing({ fencing, fencing_reason, problem }) {
  if (fencing === "unsafe") return html`<div><${Badge} tone="danger">Unsafe for failover<//> ${fencing_reason}</div>`;
  if (problem || fencing === "none") return null;
  if (fencing === "safe") return html`<div><${Badge} tone="ok">Safe for failover<//> ${fencing_reason}</div>`;
  return html`<div><${Badge} tone="warn">Fencing unverified<//> ${fencing_reason}</div>`;
}

/** @param {Schema<"PoolNode">} host */
function describeHost(host) {
  const { node, problem, size_mib, free_mib, file_system, mount_options, advice, warning } = host;
  const state = problem
    ? html`<${Badge} tone="danger">Unavailable<//> ${problem}`
    : `${mib(free_mib)} of ${mib(size_mib)} free`;
  return html`<div class="small">
    <div>${node}: ${state}</div>
    ${file_system && html`<div class="muted">${file_system} (${mount_options.join(", ")})</div>`}
    ${describeFencing(host)}
    ${advice && html`<div><${Badge} tone="warn">Warning<//> ${advice}</div>`}
    ${warning && html`<div><${Badge} tone="danger">Degraded<//> ${warning}</div>`}
  </div>`;
}

/** @param {Schema<"PoolSpec">} spec */
function describeKind({ driver, shared }) {
  if (driver === "rbd") return "Ceph RBD";
  return shared ? "Shared" : "Local";
}

/**
 * Returns a menu item for each replaced drive, or one item for a recreated export.
 * @param {Schema<"PoolSpec">} spec
 * @param {Schema<"PoolNode">[]} hosts
 */
function acceptItems({ name = "", shared }, hosts) {
  const nodes = new Set(hosts.filter(({ empty }) => empty).map(({ node }) => (shared ? "" : node)));
  return [...nodes].map((node) => ({
    label: node ? `Accept the empty drive on ${node}` : "Accept the empty export",
    icon: "restore",
    needs: ACCEPT_EMPTY,
    danger: true,
    onSelect: () => openDialog(AcceptEmptyDialog, { name, node }),
  }));
}

/** @type {Column<Pool>[]} */
const COLUMNS = [
  { id: "name", label: "Pool", sort: ({ spec }) => spec.name, cell: ({ spec }) => html`<strong>${spec.name}</strong>` },
  { id: "kind", label: "Kind", wide: true, cell: ({ spec }) => describeKind(spec) },
  { id: "path", label: "Path", wide: true, cell: ({ spec }) => spec.ceph_pool ?? spec.path },
  { id: "hosts", label: "Hosts", cell: ({ nodes }) => html`${nodes.map(describeHost)}` },
  { id: "tenant", label: "Tenant", wide: true, cell: ({ spec }) => spec.tenant || "All" },
  { id: "disks", label: "Disks", wide: true, sort: ({ disks }) => disks, cell: ({ disks }) => String(disks) },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: ({ spec, revision, nodes }) =>
      html`<${Menu} iconOnly label=${`Actions for ${spec.name}`} items=${[
        {
          label: "Edit",
          icon: "edit",
          needs: SET,
          onSelect: () => openDialog(PoolDialog, { base: { spec, revision } }),
        },
        ...acceptItems(spec, nodes),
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
  const empty = html`<${Empty} icon="volume" title="No storage pools">A pool keeps disks on a second disk, on a shared mount or in Ceph.<//>`;
  return html`<${Page} title="Pools" actions=${create} subtitle="A disk without a pool is in its host's data directory.">
    <${Card} flush>
      <${Loaded} result=${result}>
        ${() => html`<${Table} label="Pools" columns=${COLUMNS} rows=${result.data?.pools ?? []} initialSort="name"
          empty=${empty} rowKey=${(/** @type {Pool} */ pool) => pool.spec.name} />`}
      <//>
    <//>
  <//>`;
}
