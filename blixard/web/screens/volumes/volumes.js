// Volumes: disks that outlive the VMs they are attached to.
import { useState } from "preact/hooks";
import { setQuery } from "../../app/router.js";
import {
  Badge,
  Button,
  Card,
  ChangeDialog,
  Empty,
  HostLink,
  Loading,
  Menu,
  NumberField,
  openDialog,
  Page,
  SearchInput,
  SelectField,
  State,
  Table,
  TextField,
  Time,
  VmLink,
} from "../../components/index.js";
import { count, mib } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useSynced, useVolumes } from "../../store/cluster.js";
import { TenantField } from "../access/tenant-field.js";
import { PoolField } from "../pools/pool-field.js";
import { useHostOptions } from "../vm/dialogs.js";

/** @typedef {{volume: Schema<"Volume">, onClose: () => void}} VolumeDialogProps */

const APPLY = "VolumeService/ApplyVolume";

/** @type {Column<Schema<"Volume">>[]} */
const COLUMNS = [
  {
    id: "name",
    label: "Volume",
    sort: (volume) => volume.name,
    cell: (volume) =>
      html`<strong>${volume.name}</strong> ${volume.deletion_protection && html`<${Badge}>Deletion protection<//>`}`,
  },
  {
    id: "state",
    label: "State",
    sort: (volume) => volume.state,
    cell: (volume) => html`<${State} value=${volume.state} />
      ${volume.message && html`<div class="small muted">${volume.message}</div>`}`,
  },
  {
    id: "size",
    label: "Size",
    sort: (volume) => volume.size_mib,
    cell: (volume) => mib(volume.size_mib),
  },
  {
    id: "vm",
    label: "Attached to",
    wide: true,
    sort: (volume) => volume.attached_to,
    cell: (volume) =>
      volume.attached_to
        ? html`<${VmLink} name=${volume.attached_to} />`
        : html`<span class="muted">Not attached</span>`,
  },
  {
    id: "host",
    label: "Host",
    wide: true,
    sort: (volume) => volume.node,
    cell: (volume) => html`<${HostLink} name=${volume.node} />`,
  },
  {
    id: "pool",
    label: "Pool",
    wide: true,
    sort: (volume) => volume.current_pool,
    cell: (volume) => volume.current_pool,
  },
  { id: "tenant", label: "Tenant", wide: true, sort: (volume) => volume.tenant, cell: (volume) => volume.tenant },
  {
    id: "created",
    label: "Created",
    wide: true,
    sort: (volume) => volume.created_at_ms,
    cell: (volume) => html`<${Time} ms=${volume.created_at_ms} />`,
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (volume) =>
      html`<${Menu} iconOnly label=${`Actions for ${volume.name}`} items=${[
        {
          label: "Grow",
          icon: "edit",
          needs: "VolumeService/ResizeVolume",
          onSelect: () => openDialog(ResizeDialog, { volume }),
        },
        {
          label: "Move",
          icon: "edit",
          needs: APPLY,
          onSelect: () => openDialog(MoveDialog, { volume }),
        },
        !volume.attached_to && {
          label: "Change the host",
          icon: "migrate",
          needs: APPLY,
          onSelect: () => openDialog(HostDialog, { volume }),
        },
        {
          label: volume.deletion_protection ? "Allow deletion" : "Protect from deletion",
          icon: "lock",
          needs: APPLY,
          onSelect: () => openDialog(ProtectionDialog, { volume }),
        },
        {
          label: "Delete",
          icon: "delete",
          needs: "VolumeService/DeleteVolume",
          danger: true,
          onSelect: () => openDialog(DeleteDialog, { volume }),
        },
      ]} />`,
  },
];

/** @param {{query: Record<string, string>}} props */
export default function Volumes({ query }) {
  const volumes = [...useVolumes().values()];
  const isSynced = useSynced();
  const search = query.q ?? "";
  const create = html`<${Button} kind="primary" icon="plus" needs="VolumeService/CreateVolume" onClick=${() => openDialog(CreateDialog, {})}>
    Create volume
  <//>`;
  const rows = volumes.filter((volume) =>
    [volume.name, volume.attached_to, volume.node, volume.tenant].some((text) => text.includes(search.toLowerCase())),
  );
  const empty = volumes.length
    ? html`<${Empty} icon="search" title="No volume matches the filter" />`
    : html`<${Empty} icon="volume" title="No volumes">A volume is an additional disk that you can attach to a VM. It remains when the VM is deleted.<//>`;
  const total = volumes.reduce((sum, volume) => sum + volume.size_mib, 0);
  return html`<${Page} title="Volumes" actions=${create}
    subtitle=${volumes.length > 0 && `${count(volumes.length, "volume")}, ${mib(total)} in total`}>
    ${
      volumes.length > 0 &&
      html`<div class="toolbar">
        <${SearchInput} label="Filter volumes" value=${search} onChange=${(/** @type {string} */ q) => setQuery({ q })} />
      </div>`
    }
    <${Card} flush>
      <${Table} label="Volumes" columns=${COLUMNS} rows=${rows} initialSort="name" empty=${isSynced ? empty : html`<${Loading} />`}
        rowKey=${(/** @type {Schema<"Volume">} */ volume) => volume.uuid} />
    <//>
  <//>`;
}

/** @param {{onClose: () => void}} props */
function CreateDialog({ onClose }) {
  const [name, setName] = useState("");
  const [gib, setGib] = useState(10);
  const [tenant, setTenant] = useState("");
  const [pool, setPool] = useState("");
  const request =
    name && gib ? { name, size_mib: Math.ceil(gib * 1024), tenant, ...(pool && { pool }), create_only: true } : null;
  return html`<${ChangeDialog} kind="volume.create" title="Create a volume" confirm="Create" dryRun method=${APPLY}
    request=${request} success=${`Created the volume ${name}`} onClose=${onClose}>
    <${TextField} label="Name" name="name" required value=${name} onChange=${setName} />
    <${NumberField} label="Size" name="size_mib" unit="GiB" min=${0} step="any" required value=${gib} onChange=${setGib} />
    <${PoolField} name="pool" value=${pool} onChange=${setPool} />
    <${TenantField} value=${tenant} onChange=${setTenant} hint="Only a VM of the same tenant can use the volume." />
  <//>`;
}

/**
 * Returns the `base` of a dialog that changes these fields of a volume.
 * @param {Schema<"Volume">} volume
 * @param {(keyof Schema<"Volume">)[]} fields
 */
function baseOf(volume, ...fields) {
  return { spec: Object.fromEntries(fields.map((field) => [field, volume[field]])), revision: volume.revision };
}

/** @param {VolumeDialogProps} props */
function ResizeDialog({ volume, onClose }) {
  const [gib, setGib] = useState(Math.floor(volume.size_mib / 1024) + 1);
  const request = gib ? { name: volume.name, size_mib: Math.ceil(gib * 1024) } : null;
  return html`<${ChangeDialog} kind="volume.resize" uuid=${volume.uuid} title=${`Grow ${volume.name}`} confirm="Grow" dryRun method=${APPLY}
    request=${request} base=${baseOf(volume, "size_mib")} success=${`Growing ${volume.name}`} onClose=${onClose}>
    <${NumberField} label="New size" name="size_mib" unit="GiB" min=${0} step="any" required value=${gib} onChange=${setGib}
      hint=${`The volume has ${mib(volume.size_mib)}, and cannot shrink. Grow the guest's file system afterwards.`} />
  <//>`;
}

/** @param {VolumeDialogProps} props */
function MoveDialog({ volume, onClose }) {
  const [pool, setPool] = useState(volume.pool);
  const request = pool === volume.pool ? null : { name: volume.name, pool: pool || "default" };
  return html`<${ChangeDialog} kind="volume.move" uuid=${volume.uuid} title=${`Move ${volume.name}`} confirm="Move" dryRun method=${APPLY}
    request=${request} base=${baseOf(volume, "pool")} success=${`Moving ${volume.name}`} onClose=${onClose}>
    <p>The volume moves to another storage pool in the background, also while a guest uses it.</p>
    <${PoolField} name="pool" value=${pool} onChange=${setPool} />
  <//>`;
}

/** @param {VolumeDialogProps} props */
function HostDialog({ volume, onClose }) {
  const { name } = volume;
  const [node, setNode] = useState("");
  const hosts = useHostOptions("Choose a host");
  return html`<${ChangeDialog} kind="volume.move" uuid=${volume.uuid} title=${`Move ${name} to another host`} confirm="Move" dryRun method=${APPLY}
    request=${node ? { name, node } : null} base=${baseOf(volume, "node", "target_node")} success=${`Moving ${name}`} onClose=${onClose}>
    <p>The volume is copied in the background. A volume also moves automatically to the host of the VM that attaches it.</p>
    <${SelectField} label="Host" name="node" options=${hosts} value=${node} onChange=${setNode} />
  <//>`;
}

/** @param {VolumeDialogProps} props */
function ProtectionDialog({ volume, onClose }) {
  const { name, deletion_protection: isProtected } = volume;
  const position = isProtected ? "off" : "on";
  return html`<${ChangeDialog} kind="volume.protect" uuid=${volume.uuid} title=${`Deletion protection of ${name}`} confirm=${`Turn ${position}`}
    dryRun method=${APPLY} request=${{ name, deletion_protection: isProtected ? "disabled" : "enabled" }}
    base=${baseOf(volume, "deletion_protection")}
    success=${`Turned the deletion protection of ${name} ${position}`} onClose=${onClose}>
    <p>A protected volume cannot be deleted, or replaced from a backup.</p>
  <//>`;
}

/** @param {VolumeDialogProps} props */
export function DeleteDialog({ volume, onClose }) {
  return html`<${ChangeDialog} kind="volume.delete" uuid=${volume.uuid} title=${`Delete ${volume.name}`} confirm="Delete" danger dryRun
    method=${APPLY} request=${{ name: volume.name, absent: true }} typeToConfirm=${volume.name}
    success=${`Deleted the volume ${volume.name}`} onClose=${onClose}>
    <p>The volume's data will be lost permanently.</p>
  <//>`;
}
