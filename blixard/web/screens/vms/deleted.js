// Deleted VMs that the cluster retains, and the setting that controls the retention.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import {
  Button,
  Card,
  ChangeDialog,
  Checkbox,
  Empty,
  HostLink,
  Loaded,
  Menu,
  NumberField,
  openDialog,
  Page,
  State,
  Table,
  TextField,
  Time,
} from "../../components/index.js";
import { bytes, count, dateTime, duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { useRetention } from "./retention.js";

/** @typedef {{vm: Schema<"DeletedVm">, onClose: () => void}} DeletedVmProps */

const UNDELETE = "VmService/UndeleteVm";
const PURGE = "VmService/PurgeDeletedVm";
const SET_RETENTION = "ClusterService/SetVmRetention";
const DAY_SECONDS = 86_400;

/** @type {Column<Schema<"DeletedVm">>[]} */
const COLUMNS = [
  { id: "name", label: "VM", sort: (vm) => vm.name, cell: (vm) => html`<strong title=${vm.uuid}>${vm.name}</strong>` },
  { id: "state", label: "State", wide: true, cell: (vm) => html`<${State} value=${vm.state} />` },
  { id: "host", label: "Host", wide: true, sort: (vm) => vm.node, cell: (vm) => html`<${HostLink} name=${vm.node} />` },
  { id: "tenant", label: "Tenant", wide: true, sort: (vm) => vm.tenant, cell: (vm) => vm.tenant },
  { id: "size", label: "Size", sort: (vm) => vm.size_bytes, cell: (vm) => vm.size_bytes > 0 && bytes(vm.size_bytes) },
  {
    id: "deleted",
    label: "Deleted",
    sort: (vm) => vm.deleted_at_ms,
    cell: (vm) => html`<${Time} ms=${vm.deleted_at_ms} />`,
  },
  {
    id: "expires",
    label: "Expires",
    wide: true,
    sort: (vm) => vm.expires_at_ms,
    cell: (vm) => vm.expires_at_ms > 0 && dateTime(vm.expires_at_ms),
  },
  { id: "actions", label: "Actions", hideLabel: true, align: "end", cell: actions },
];

/** @param {Schema<"DeletedVm">} vm */
function actions(vm) {
  const items = [
    {
      label: "Undelete",
      icon: "restore",
      needs: UNDELETE,
      disabled: vm.state !== "retained" && "The deletion has not finished",
      onSelect: () => openDialog(UndeleteDialog, { vm }),
    },
    { label: "Purge", icon: "delete", needs: PURGE, danger: true, onSelect: () => openDialog(PurgeDialog, { vm }) },
  ];
  return vm.state !== "purging" && html`<${Menu} iconOnly label=${`Actions for ${vm.name}`} items=${items} />`;
}

export default function DeletedVms() {
  const result = useCall("VmService/ListDeletedVms", {}, { refresh: useChanges("deleted_vms") });
  const { seconds, revision = 0 } = useRetention() ?? {};
  const vms = result.data?.deleted_vms ?? [];
  const total = vms.reduce((sum, vm) => sum + vm.size_bytes, 0);
  const usage = vms.length ? `${count(vms.length, "VM")}, ${bytes(total)} in total. ` : "";
  const rule = seconds ? `Deleted VMs are retained for ${duration(seconds)}.` : "Retention is turned off.";
  const edit = html`<${Button} icon="clock" needs=${SET_RETENTION} disabled=${seconds === undefined}
    onClick=${() => openDialog(RetentionDialog, { seconds: seconds ?? 0, revision })}>Set retention<//>`;
  const empty = html`<${Empty} icon="delete" title="No deleted VMs">While retention is turned on, a deleted VM appears here and can be undeleted.<//>`;
  const table =
    () => html`<${Table} label="Deleted VMs" columns=${COLUMNS} rows=${vms} initialSort="name" empty=${empty}
    rowKey=${(/** @type {Schema<"DeletedVm">} */ vm) => vm.uuid} />`;
  return html`<${Page} title="Deleted VMs" subtitle=${seconds !== undefined && usage + rule} actions=${edit}>
    <${Card} flush><${Loaded} result=${result}>${table}<//><//>
  <//>`;
}

/** @param {{seconds: number, revision: number, onClose: () => void}} props */
function RetentionDialog({ seconds, revision, onClose }) {
  const [days, setDays] = useState(seconds / DAY_SECONDS);
  const request = Number.isFinite(days) ? { seconds: Math.round(days * DAY_SECONDS) } : null;
  return html`<${ChangeDialog} kind="deleted-vm.retention" title="Set the retention of deleted VMs" confirm="Save"
    method=${SET_RETENTION} request=${request} base=${{ spec: { seconds }, revision }} success="Saved the retention" onClose=${onClose}
    summary="The change applies to later deletions. Retained disks use space and count against their tenant's quota.">
    <${NumberField} label="Retention" name="seconds" unit="days" min=${0} step="any" required value=${days} onChange=${setDays}
      hint="0 turns retention off." />
  <//>`;
}

/** @param {DeletedVmProps} props */
function UndeleteDialog({ vm: { name, uuid }, onClose }) {
  const [newName, setNewName] = useState(name);
  const [withoutNics, setWithoutNics] = useState(false);
  const request = newName ? { name, uuid, new_name: newName === name ? "" : newName, without_nics: withoutNics } : null;
  return html`<${ChangeDialog} kind="deleted-vm.undelete" title=${`Undelete ${name}`} confirm="Undelete" dryRun
    method=${UNDELETE} request=${request} summary="The VM returns to its host, and stays stopped."
    success=${`Undeleted ${newName}`} onClose=${onClose}>
    <${TextField} label="Name" name="new_name" required value=${newName} onChange=${setNewName} />
    <${Checkbox} label="Omit the network interfaces" name="without_nics" value=${withoutNics} onChange=${setWithoutNics} />
  <//>`;
}

/** @param {DeletedVmProps} props */
function PurgeDialog({ vm: { name, uuid }, onClose }) {
  return html`<${ChangeDialog} kind="deleted-vm.purge" title=${`Purge ${name}`} confirm="Purge" danger dryRun
    method=${PURGE} request=${{ name, uuid }} typeToConfirm=${name} success=${`Purging ${name}`} onClose=${onClose}
    summary="The root disk and the snapshots of the deleted VM are removed permanently." />`;
}
