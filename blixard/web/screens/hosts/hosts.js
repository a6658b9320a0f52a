// The list of hosts.
import { href } from "../../app/router.js";
import {
  Button,
  Card,
  HostLink,
  Labels,
  Loading,
  Menu,
  openDialog,
  Page,
  State,
  Table,
} from "../../components/index.js";
import { count, mib } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useNodes } from "../../store/cluster.js";
import { useIdentity } from "../../store/session.js";
import { useUsage } from "../../store/usage.js";
import { LoadBalancing } from "./balancing.js";
import { hostActions, RebalanceDialog } from "./dialogs.js";
import { LockNotice } from "./lock.js";
import { OldDisks } from "./old-disks.js";
import { AllocationMeter, CpuMeter, HostState, hostState, MemoryMeter, StorageMeter, useMembers } from "./status.js";
import { SupportArchiveButton } from "./support.js";

/** @typedef {{node: Schema<"Node">, member?: Schema<"Member">, usage?: Schema<"Usage">}} HostRow */

const USAGE_COLUMNS = ["cpu", "memory", "storage"];

/** @type {Column<HostRow>[]} */
const COLUMNS = [
  {
    id: "name",
    label: "Host",
    sort: ({ node }) => node.name,
    cell: ({ node }) => html`<${HostLink} name=${node.name} />`,
  },
  {
    id: "state",
    label: "State",
    sort: ({ node }) => hostState(node),
    cell: ({ node, member }) => html`<span class="row"><${HostState} node=${node} member=${member} /></span>`,
  },
  {
    id: "vms",
    label: "VMs",
    align: "end",
    sort: ({ node }) => node.vms,
    cell: ({ node }) => html`<a href=${href("hosts", node.name, "vms")}>${node.vms}</a>`,
  },
  {
    id: "cpu",
    label: "CPU",
    width: "10%",
    sort: ({ usage }) => usage?.cpu_percent ?? -1,
    cell: ({ usage }) => html`<${CpuMeter} usage=${usage} />`,
  },
  {
    id: "memory",
    label: "Memory in use",
    wide: true,
    sort: ({ usage }) => usage?.memory_used_bytes ?? -1,
    cell: ({ usage }) => html`<${MemoryMeter} usage=${usage} />`,
  },
  {
    id: "allocated",
    label: "Memory allocated",
    wide: true,
    sort: ({ node }) => node.load.memory_mib,
    cell: ({ node }) => html`<${AllocationMeter} node=${node} />`,
  },
  {
    id: "storage",
    label: "Storage",
    wide: true,
    sort: ({ usage }) => (usage ? usage.storage_total_bytes - usage.storage_used_bytes : -1),
    cell: ({ usage }) => html`<${StorageMeter} usage=${usage} />`,
  },
  { id: "labels", label: "Labels", wide: true, cell: ({ node }) => html`<${Labels} labels=${node.labels} />` },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: ({ node }) => html`<${Menu} iconOnly label=${`Actions for ${node.name}`} items=${hostActions(node)} />`,
  },
];

/** @type {Column<Schema<"Member">>[]} */
const WITNESS_COLUMNS = [
  { id: "name", label: "Witness", cell: (member) => member.name },
  { id: "state", label: "State", cell: (member) => html`<${State} value=${member.state} />` },
  {
    id: "address",
    label: "Address",
    wide: true,
    cell: (member) => [member.address, ...member.standby_addresses].join(", "),
  },
  { id: "version", label: "Version", cell: (member) => member.version },
];

/** @param {Schema<"Node">[]} nodes */
function totals(nodes) {
  const cpus = nodes.reduce((sum, node) => sum + node.cpus, 0);
  const memory = nodes.reduce((sum, node) => sum + node.memory_mib, 0);
  return `${count(nodes.length, "host")} with ${count(cpus, "CPU")} and ${mib(memory)} of memory`;
}

export default function Hosts() {
  const nodes = [...useNodes().values()];
  const members = useMembers();
  const usage = useUsage().nodes;
  // A tenant may list the hosts, but not read their usage.
  const isTenant = useIdentity().tenants.length > 0;
  const columns = COLUMNS.filter((column) => !isTenant || !USAGE_COLUMNS.includes(column.id));
  const witnesses = members.filter((member) => member.witness);
  const actions = html`<${SupportArchiveButton} />
  <${Button} icon="balance" needs="ClusterService/BalanceCluster" onClick=${() => openDialog(RebalanceDialog, {})}>
    Rebalance
  <//>`;

  const rows = nodes.map((node) => ({
    node,
    member: members.find((member) => member.name === node.name),
    usage: usage.get(node.name),
  }));
  return html`<${Page} title="Hosts" subtitle=${nodes.length > 0 && totals(nodes)} actions=${actions}>
    <${LockNotice} />
    <${Card} flush>
      <${Table} label="Hosts" columns=${columns} rows=${rows} initialSort="name" empty=${html`<${Loading} />`}
        rowKey=${(/** @type {HostRow} */ row) => row.node.name} />
    <//>
    ${
      witnesses.length > 0 &&
      html`<${Card} flush title="Witnesses" subtitle="A witness votes for the quorum, but runs no VMs.">
        <${Table} label="Witnesses" columns=${WITNESS_COLUMNS} rows=${witnesses} />
      <//>`
    }
    ${!isTenant && html`<${LoadBalancing} />`}
    <${OldDisks} />
  <//>`;
}
