// The disks that VMs left behind on their former hosts when they failed over.
import { useCall } from "../../api/hooks.js";
import {
  Badge,
  Card,
  ChangeDialog,
  HostLink,
  IconButton,
  openDialog,
  State,
  Table,
  Time,
  VmLink,
} from "../../components/index.js";
import { bytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";

/** @type {Column<Schema<"OldDisk">>[]} */
const COLUMNS = [
  { id: "vm", label: "VM", sort: (disk) => disk.name, cell: (disk) => html`<${VmLink} name=${disk.name} />` },
  { id: "host", label: "Host", sort: (disk) => disk.node, cell: (disk) => html`<${HostLink} name=${disk.node} />` },
  {
    id: "state",
    label: "State",
    cell: (disk) => html`<span class="row">
      <${State} value=${disk.state} />${disk.split_brain_at_ms > 0 && html`<${Badge} tone="danger">Split brain<//>`}
    </span>`,
  },
  {
    id: "at",
    label: "Failed over",
    wide: true,
    sort: (disk) => disk.at_ms,
    cell: (disk) => html`<${Time} ms=${disk.at_ms} />`,
  },
  {
    id: "size",
    label: "Size",
    align: "end",
    wide: true,
    cell: (disk) => (disk.paths.length ? bytes(disk.size_bytes) : ""),
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (disk) => html`<${IconButton} icon="delete" label=${`Delete the old disk of ${disk.name}`}
      needs="NodeService/DeleteOldDisk" onClick=${() => openDialog(DeleteOldDiskDialog, { disk })} />`,
  },
];

/**
 * A card that appears only while there are old disks.
 * @param {{node?: string}} props
 */
export function OldDisks({ node = "" }) {
  const disks = useCall("NodeService/ListOldDisks", { node }, { refresh: useChanges("old_disks") }).data?.old_disks;
  if (!disks?.length) return null;
  return html`<${Card} flush title="Old disks"
    subtitle="A failover leaves the VM's disks on its former host. They may hold writes that the replica lacked.">
    <${Table} label="Old disks" columns=${COLUMNS} rows=${disks} />
  <//>`;
}

/** @param {{disk: Schema<"OldDisk">, onClose: () => void}} props */
function DeleteOldDiskDialog({ disk, onClose }) {
  const summary = html`<p>
      The data that ${disk.name} wrote on ${disk.node} after its last replication will be lost permanently.
    </p>
    ${disk.paths.map((path) => html`<p class="mono small">${path}</p>`)}`;
  return html`<${ChangeDialog} kind="old-disk.delete" title=${`Delete the old disk of ${disk.name}`} confirm="Delete"
    danger method="NodeService/DeleteOldDisk" request=${{ id: disk.id }} summary=${summary}
    success=${`Deleted the old disk of ${disk.name}`} onClose=${onClose} />`;
}
