// Cluster networks: VXLAN networks between the hosts, and VLANs on the hosts' bridges.
import { useCall } from "../../api/hooks.js";
import { Button, Card, Empty, Loaded, Menu, openDialog, Page, Table, VmCount } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { DELETE, DeleteDialog, NetworkDialog, SET } from "./dialogs.js";

/** @typedef {Schema<"Network">} Network */

/** @param {string} text */
const muted = (text) => html`<span class="muted">${text}</span>`;

/** @param {Network} network */
function details({ spec, unavailable, degraded }) {
  const parts = spec.bridge
    ? [spec.bridge, spec.vlan && `VLAN ${spec.vlan}`, spec.trunk && `trunk ${spec.trunk}`]
    : [spec.subnet || "No subnet", spec.gateway && "gateway", `MTU ${spec.mtu}`];
  const problems = Object.entries(unavailable).map(
    ([host, reason]) => html`<div class="small text-warn" title=${reason}>Unavailable on ${host}</div>`,
  );
  const limits = Object.entries(degraded).map(
    ([host, reason]) => html`<div class="small text-warn" title=${reason}>Degraded on ${host}</div>`,
  );
  return html`${parts.filter(Boolean).join(", ")}${problems}${limits}`;
}

/** @type {Column<Network>[]} */
const COLUMNS = [
  {
    id: "name",
    label: "Network",
    sort: ({ spec }) => spec.name,
    cell: ({ spec }) => html`<strong>${spec.name}</strong>`,
  },
  {
    id: "kind",
    label: "Kind",
    wide: true,
    sort: ({ kind }) => kind,
    cell: ({ spec }) => (spec.bridge ? "Bridge" : "VXLAN"),
  },
  { id: "details", label: "Details", cell: details },
  {
    id: "tenant",
    label: "Tenant",
    wide: true,
    sort: ({ spec }) => spec.tenant,
    cell: ({ spec }) => spec.tenant || muted("All"),
  },
  { id: "hosts", label: "Hosts", wide: true, cell: ({ spec }) => spec.nodes.join(", ") || muted("All") },
  {
    id: "vms",
    label: "VMs",
    wide: true,
    sort: ({ vms }) => vms,
    cell: ({ spec, vms }) => html`<${VmCount} value=${vms} filter="network:${spec.name}" />`,
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: ({ spec, revision }) =>
      html`<${Menu} iconOnly label=${`Actions for ${spec.name}`} items=${[
        {
          label: "Edit",
          icon: "edit",
          needs: SET,
          onSelect: () => openDialog(NetworkDialog, { base: { spec, revision } }),
        },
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

export default function Networks() {
  const result = useCall("NetworkService/ListNetworks", {}, { every: 30_000, refresh: useChanges("networks") });
  const create = html`<${Button} kind="primary" icon="plus" needs=${SET} onClick=${() => openDialog(NetworkDialog, {})}>
    Create network
  <//>`;
  const empty = html`<${Empty} icon="network" title="No cluster networks">A cluster network connects VMs on different hosts, through VXLAN or a VLAN.<//>`;
  return html`<${Page} title="Networks" actions=${create}
    subtitle="VMs can also use the built-in networks user and nat, and the bridges in a host's settings.">
    <${Card} flush>
      <${Loaded} result=${result}>
        ${() => html`<${Table} label="Networks" columns=${COLUMNS} rows=${result.data?.networks ?? []} initialSort="name"
          empty=${empty} rowKey=${(/** @type {Network} */ network) => network.spec.name} />`}
      <//>
    <//>
  <//>`;
}
