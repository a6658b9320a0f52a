// The space that one host's disks, snapshots and replicas use.
import { useCall } from "../../api/hooks.js";
import { Card, Empty, Loaded, Table, VmLink } from "../../components/index.js";
import { bytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";

const ROWS_MAX = 200;
const KINDS = { root_disk: "Root disk", volume: "Volume", snapshot: "Snapshot", replica: "Replica" };

/** @type {Column<Schema<"DiskSpace">>[]} */
const COLUMNS = [
  {
    id: "vm",
    label: "VM",
    sort: (entry) => entry.vm,
    cell: (entry) => entry.vm && html`<${VmLink} name=${entry.vm} />`,
  },
  { id: "data", label: "Data", sort: (entry) => entry.kind, cell: (entry) => `${KINDS[entry.kind]} ${entry.name}` },
  { id: "pool", label: "Pool", wide: true, sort: (entry) => entry.pool, cell: (entry) => entry.pool },
  {
    id: "size",
    label: "Size",
    align: "end",
    wide: true,
    sort: (entry) => entry.size_bytes,
    cell: (entry) => (entry.size_bytes ? bytes(entry.size_bytes) : ""),
  },
  {
    id: "used",
    label: "Used",
    align: "end",
    sort: (entry) => entry.used_bytes,
    cell: (entry) => (entry.measured_at_ms ? bytes(entry.used_bytes) : html`<span class="muted">Unknown</span>`),
  },
];

/** @param {Schema<"DiskSpace">} entry */
const rowKey = (entry) => `${entry.kind}/${entry.vm}/${entry.name}`;

/** @param {{name: string}} props */
export function HostSpace({ name }) {
  const result = useCall("UsageService/ListDiskSpace", { node: name, limit: ROWS_MAX }, { every: 10_000 });
  const empty = html`<${Empty} icon="host" title="No disks">The host has no disks and no replicas.<//>`;
  /** @param {Schema<"ListDiskSpaceReply">} reply */
  const card = ({ entries, total }) => html`<${Card} flush
    title=${total > entries.length ? `Disk space: the ${entries.length} largest of ${total}` : "Disk space"}
    subtitle="A disk includes its snapshots. A snapshot shows what its deletion would free.">
    <${Table} label="Disk space" columns=${COLUMNS} rows=${entries} rowKey=${rowKey} empty=${empty} />
  <//>`;
  return html`<${Loaded} result=${result}>${card}<//>`;
}
