// The disks that VMs left behind when they got other disks.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import {
  Badge,
  Card,
  ChangeDialog,
  Checkbox,
  Facts,
  HostLink,
  IconButton,
  openDialog,
  PlanList,
  State,
  Table,
  Time,
  VmLink,
} from "../../components/index.js";
import { bytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges, useNodes, useVm } from "../../store/cluster.js";

const CAUSES = {
  failover: "Failover",
  rebuild: "Rebuild",
  restore: "Restore",
  return: "Return to an old disk",
  replica: "Replica with newer writes",
};

/** @param {Schema<"OldDisk">} disk */
const rootDiskLabel = ({ image, cause }) =>
  image || cause === "rebuild" ? `Root disk from ${image || "no image"}` : "Root disk";

/** @type {Column<Schema<"OldDisk">>[]} */
const COLUMNS = [
  { id: "vm", label: "VM", sort: (disk) => disk.name, cell: (disk) => html`<${VmLink} name=${disk.name} />` },
  { id: "host", label: "Host", sort: (disk) => disk.node, cell: (disk) => html`<${HostLink} name=${disk.node} />` },
  {
    id: "state",
    label: "State",
    cell: (disk) => html`<span class="row">
      <${State} value=${disk.state} />${disk.split_brain_at_ms > 0 && html`<${Badge} tone="danger">Split brain<//>`}
      ${disk.root_only && html`<${Badge}>${rootDiskLabel(disk)}<//>`}
    </span>`,
  },
  { id: "cause", label: "Cause", wide: true, cell: (disk) => CAUSES[disk.cause] },
  {
    id: "at",
    label: "Kept since",
    wide: true,
    sort: (disk) => disk.at_ms,
    cell: (disk) => html`<${Time} ms=${disk.at_ms} />`,
  },
  {
    id: "expires",
    label: "Expires",
    cell: (disk) => (disk.expires_at_ms ? html`<${Time} ms=${disk.expires_at_ms} />` : "Never"),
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
    cell: (disk) => html`${
      disk.vm_name &&
      disk.paths.length > 0 &&
      html`<${IconButton} icon="replica" label=${`Return ${disk.vm_name} to its old disk`}
        needs="VmService/RecoverVm" onClick=${() => openDialog(ReturnDialog, { disk })} />`
    }<${IconButton} icon="delete" label=${`Delete the old disk of ${disk.name}`}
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
    subtitle="A failover, a restore or a rebuild keeps the VM's former disks. They may hold writes that the VM lacks.">
    <${Table} label="Old disks" columns=${COLUMNS} rows=${disks} />
  <//>`;
}

/** @param {{disk: Schema<"OldDisk">, onClose: () => void}} props */
export function DeleteOldDiskDialog({ disk, onClose }) {
  const [dataLost, setDataLost] = useState(false);
  const summary = html`<p>
      The data that ${disk.name} wrote ${disk.cause === "failover" ? `on ${disk.node} after its last replication` : `to this ${disk.root_only ? "root" : "old"} disk`} will be lost permanently.
    </p>
    ${disk.paths.map((path) => html`<p class="mono small">${path}</p>`)}`;
  return html`<${ChangeDialog} kind="old-disk.delete" title=${`Delete the old disk of ${disk.name}`} confirm="Delete"
    danger method="NodeService/DeleteOldDisk" request=${{ id: disk.id, data_lost: dataLost }} summary=${summary}
    typeToConfirm=${disk.name} success=${`Deleted the old disk of ${disk.name}`} onClose=${onClose}>
    <${Checkbox} label="Delete even the VM's best reachable copy" name="data_lost" value=${dataLost} onChange=${setDataLost}
      hint="Needed only while the VM's own disks are lost, damaged or unreachable." />
  <//>`;
}

/** @param {ReplyOf<"VmService/RecoverVm">} reply */
function returnPlan({ recovery, changed }) {
  if (!recovery || !changed) return html`<${PlanList} items=${[{ icon: "ok", text: "Nothing would change." }]} />`;
  const { source, target, copy_at_ms, starts, notes } = recovery;
  const facts = [
    ["Data from", html`<${Time} ms=${copy_at_ms} />`],
    ["Later writes", `Stay in an old disk on ${source}`],
    ["Afterwards", starts ? `The guest boots on ${target}` : `The VM is stopped on ${target}`],
  ];
  return html`<${Facts} items=${facts} /><${PlanList} items=${notes.map((text) => ({ icon: "info", text }))} />`;
}

/**
 * `name` is the VM's name, which an old disk of the VM's former tenant does not have.
 * @param {{disk: Schema<"OldDisk">, name?: string, onClose: () => void}} props
 */
export function ReturnDialog({ disk, name = disk.vm_name, onClose }) {
  const vm = useVm(name);
  // The host is fixed when the dialog opens, so that the confirmation cannot apply to another host.
  const [node] = useState(vm?.node ?? "");
  const [owner] = useState(vm?.tenant ?? disk.tenant);
  const [givesData, setGivesData] = useState(false);
  const isUnreachable = Boolean(useNodes().get(node)?.silent_since_ms);
  const [hostIsOff, setHostIsOff] = useState(false);
  const [force, setForce] = useState(false);
  const fencing = isUnreachable
    ? html`<${Checkbox} label="I have made sure that ${node} is powered off" name="host_is_off" required
        hint="If the host is still running, the VM runs twice (split brain)." value=${hostIsOff} onChange=${setHostIsOff} />`
    : html`<p class="muted">A running guest is shut down first.</p>`;
  const transfer =
    owner !== disk.tenant &&
    html`<${Checkbox} label="Give this data to tenant ${owner}" name="tenant" required
      hint="The old disk belongs to the VM's former tenant ${disk.tenant}." value=${givesData} onChange=${setGivesData} />`;
  const tenant = givesData ? owner : "";
  return html`<${ChangeDialog} kind="old-disk.return" title=${`Return ${name} to its old disk`} confirm="Return" danger
    method="VmService/RecoverVm" request=${{ name, from_node: node, old_disk: disk.id, tenant, host_is_off: hostIsOff, force }}
    dryRun plan=${returnPlan} success=${`${name} is returning to its old disk`} onClose=${onClose}>
    ${transfer}
    ${fencing}
    <${Checkbox} label="Override placement rules, cordons and risks to data" name="force" value=${force} onChange=${setForce} />
  <//>`;
}
