// The VMs of one host, with what each uses.
import { href } from "../../app/router.js";
import { Button, Card, Empty, State, Table, VmLink } from "../../components/index.js";
import { bytes, mib, percent } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useUsage } from "../../store/usage.js";

/** @typedef {{vm: Schema<"VmSummary">, usage?: Schema<"Usage">}} VmRow */

/** @type {Column<VmRow>[]} */
const COLUMNS = [
  { id: "name", label: "VM", sort: ({ vm }) => vm.name, cell: ({ vm }) => html`<${VmLink} name=${vm.name} />` },
  { id: "state", label: "State", sort: ({ vm }) => vm.state, cell: ({ vm }) => html`<${State} value=${vm.state} />` },
  { id: "tenant", label: "Tenant", wide: true, sort: ({ vm }) => vm.tenant, cell: ({ vm }) => vm.tenant },
  {
    id: "cpu",
    label: "CPU",
    align: "end",
    sort: ({ usage }) => usage?.cpu_percent ?? -1,
    cell: ({ usage }) => (usage ? percent(usage.cpu_percent / 100) : "–"),
  },
  { id: "vcpus", label: "vCPUs", align: "end", wide: true, sort: ({ vm }) => vm.vcpus, cell: ({ vm }) => vm.vcpus },
  {
    id: "used",
    label: "Memory in use",
    align: "end",
    wide: true,
    sort: ({ usage }) => usage?.memory_used_bytes ?? -1,
    cell: ({ usage }) => (usage ? bytes(usage.memory_used_bytes) : "–"),
  },
  {
    id: "memory",
    label: "Memory",
    align: "end",
    wide: true,
    sort: ({ vm }) => vm.memory_mib,
    cell: ({ vm }) => mib(vm.memory_mib),
  },
];

/** @param {{name: string, vms: Schema<"VmSummary">[]}} props */
export function HostVms({ name, vms }) {
  const usage = useUsage({ node: name }).vms;
  const rows = vms.map((vm) => ({ vm, usage: usage.get(vm.name) }));
  const list = html`<${Button} small href=${href("vms", { q: `node:${name}` })}>Open in the VM list<//>`;
  return html`<${Card} flush title=${`VMs on ${name}`} actions=${vms.length > 0 && list}>
    <${Table} label=${`VMs on ${name}`} columns=${COLUMNS} rows=${rows} initialSort="name"
      rowKey=${(/** @type {VmRow} */ row) => row.vm.uuid} empty=${html`<${Empty} icon="vm" title="No VMs on this host" />`} />
  <//>`;
}
