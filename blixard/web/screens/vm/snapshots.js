import { useState } from "preact/hooks";
import {
  Button,
  Card,
  ChangeDialog,
  Checkbox,
  Empty,
  Menu,
  openDialog,
  SelectField,
  State,
  Table,
  TextField,
  Time,
  UserText,
} from "../../components/index.js";
import { ago, dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { isOff } from "./actions.js";
import { CloneDialog } from "./dialogs.js";

/** @import { VmDialogProps } from "./power-dialogs.js" */
/** @typedef {Schema<"VmSnapshot">} Snapshot */

const POWER_AFTER_REVERT = [
  { value: "running", label: "Running" },
  { value: "stopped", label: "Stopped" },
];

/** @param {VmDialogProps} props */
function TakeSnapshotDialog({ vm, onClose }) {
  const [snapshot, setSnapshot] = useState(
    () => `snapshot-${dateTime(Date.now()).slice(0, 16).replace(/[-:]/g, "").replace(" ", "-")}`,
  );
  const [description, setDescription] = useState("");
  const [diskOnly, setDiskOnly] = useState(false);
  const content =
    isOff(vm) || diskOnly
      ? "The snapshot contains the disks."
      : "The snapshot contains the disks and the memory. The guest is paused while its memory is saved.";
  return html`
    <${ChangeDialog}
      kind="snapshot.create"
      uuid=${vm.uuid}
      title="Take a snapshot of ${vm.name}"
      confirm="Take snapshot"
      method="VmService/CreateVmSnapshot"
      request=${snapshot ? { name: vm.name, snapshot, description, ...(diskOnly && { disk_only: true }) } : null}
      dryRun
      summary=${content}
      success="Taking the snapshot ${snapshot}"
      onClose=${onClose}
    >
      <${TextField} label="Name" name="snapshot" required value=${snapshot} onChange=${setSnapshot} />
      <${TextField} label="Description" name="description" value=${description} onChange=${setDescription} />
      ${!isOff(vm) && html`<${Checkbox} label="Disks only" name="disk_only" hint="The guest is not paused. After a revert, it has to boot." value=${diskOnly} onChange=${setDiskOnly} />`}
    <//>
  `;
}

/** @param {VmDialogProps & {snapshot: Snapshot}} props */
function RevertDialog({ vm: { name, uuid }, snapshot, onClose }) {
  const [power, setPower] = useState("");
  const later = (snapshot.later_volumes ?? []).join(", ");
  const unchanged = later && ` Volumes that were attached later keep their data: ${later}.`;
  return html`
    <${ChangeDialog}
      kind="snapshot.revert"
      uuid=${uuid}
      title="Revert ${name} to ${snapshot.name}"
      confirm="Revert"
      danger
      method="VmService/RevertVmSnapshot"
      request=${{ name, snapshot: snapshot.name, ...(power && { power }) }}
      dryRun
      summary="The snapshot was taken ${ago(snapshot.created_at_ms)}. Everything that the guest has written since ${dateTime(snapshot.created_at_ms)} is lost. The VM's settings stay as they are.${unchanged}"
      success="Reverting ${name}"
      onClose=${onClose}
    >
      <${SelectField} label="State afterwards" name="power" options=${[{ value: "", label: snapshot.disk_only ? "Default (stopped)" : "As in the snapshot" }, ...POWER_AFTER_REVERT]} value=${power} onChange=${setPower} />
    <//>
  `;
}

/** @param {VmDialogProps & {snapshot: Snapshot}} props */
function DeleteSnapshotDialog({ vm: { name, uuid }, snapshot, onClose }) {
  return html`
    <${ChangeDialog}
      kind="snapshot.delete"
      uuid=${uuid}
      title="Delete the snapshot ${snapshot.name}"
      confirm="Delete"
      danger
      method="VmService/DeleteVmSnapshot"
      request=${{ name, snapshot: snapshot.name }}
      dryRun
      summary="The current disks of ${name} are not changed."
      success="Deleting the snapshot ${snapshot.name}"
      onClose=${onClose}
    />
  `;
}

/** @param {import("./vm.js").TabProps} props */
export function Snapshots({ vm, row, allows }) {
  /** @param {Snapshot} snapshot */
  const menu = (snapshot) => {
    const disabled = snapshot.state !== "ready" && "The snapshot is not ready";
    const props = { vm: row, snapshot };
    const items = [
      allows("VmService/RevertVmSnapshot") && {
        label: "Revert",
        icon: "restore",
        disabled,
        onSelect: () => openDialog(RevertDialog, props),
      },
      allows("VmService/CloneVm") && {
        label: "Clone",
        icon: "copy",
        disabled,
        onSelect: () => openDialog(CloneDialog, { vm: row, snapshot: snapshot.name }),
      },
      allows("VmService/DeleteVmSnapshot") && {
        label: "Delete",
        icon: "delete",
        danger: true,
        onSelect: () => openDialog(DeleteSnapshotDialog, props),
      },
    ];
    return html`<${Menu} label="Actions for ${snapshot.name}" icon="more" iconOnly small kind="quiet" items=${items} />`;
  };
  /** @type {Column<Snapshot>[]} */
  const columns = [
    {
      id: "name",
      label: "Name",
      sort: ({ name }) => name,
      cell: ({ name, description, message }) => html`
        <strong>${name}</strong>
        ${description && html`<div class="muted small"><${UserText} text=${description} /></div>`}
        ${message && html`<div class="text-danger small vm-text">${message}</div>`}
      `,
    },
    { id: "state", label: "State", cell: ({ state }) => html`<${State} value=${state} />` },
    { id: "content", label: "Content", wide: true, cell: ({ memory }) => (memory ? "Disks and memory" : "Disks") },
    {
      id: "taken",
      label: "Taken",
      sort: (each) => each.created_at_ms,
      cell: (each) => html`<${Time} ms=${each.created_at_ms} />`,
    },
    { id: "actions", label: "Actions", hideLabel: true, align: "end", cell: menu },
  ];
  const take =
    allows("VmService/CreateVmSnapshot") &&
    html`<${Button} icon="plus" onClick=${() => openDialog(TakeSnapshotDialog, { vm: row })}>Take snapshot<//>`;
  const empty = html`
    <${Empty} icon="snapshot" title="No snapshots">
      A snapshot lets you undo changes in the guest. It is stored in the VM's own disks, so it is not a backup.
    <//>
  `;
  return html`
    <${Card} title="Snapshots" actions=${take} flush>
      <${Table} label="Snapshots" columns=${columns} rows=${vm.snapshots} rowKey=${(/** @type {Snapshot} */ each) => each.name} initialSort="-taken" empty=${empty} />
    <//>
  `;
}
