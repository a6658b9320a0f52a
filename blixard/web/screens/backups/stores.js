// The backup stores and buckets, as the serving host sees them.
import { useCall } from "../../api/hooks.js";
import { Button, Card, ChangeDialog, Empty, Loaded, openDialog, State, Table, Time } from "../../components/index.js";
import { bytes, count } from "../../lib/format.js";
import { html } from "../../lib/html.js";

export function useStores() {
  return useCall("VmService/ListVmBackupStores", {});
}

/** Has only the directories until the buckets have answered, so that a bucket that hangs delays nothing else. */
export function useStoresAndBuckets() {
  const directories = useStores();
  const all = useCall("VmService/ListVmBackupStores", { with_buckets: true });
  return !all.data && directories.data?.stores.length ? directories : all;
}

export function NoStore() {
  return html`<${Empty} icon="backup" title="No backup store is configured">
    Name a directory in the setting <code>backup.stores</code> on each host, for example a mounted NFS share.
  <//>`;
}

/** @param {Schema<"VmBackupStore">} store */
function health(store) {
  if (store.problem)
    return html`<${State} value="failed" label=${store.is_bucket ? "Not readable" : "Not writable"} /><div class="small muted">${store.problem}</div>`;
  if (store.damaged_backups)
    return html`<${State} value="damaged" label=${count(store.damaged_backups, "damaged backup")} />`;
  return html`<${State} value="ready" />`;
}

/** @param {Schema<"VmBackupStore">} store */
function encryption({ encrypted, key_id }) {
  if (!encrypted) return html`<span class="muted">No key</span>`;
  return html`Encrypted${key_id && html`<div class="small muted mono">Key ${key_id}</div>`}`;
}

/** @type {Column<Schema<"VmBackupStore">>[]} */
const COLUMNS = [
  { id: "name", label: "Store", cell: (store) => html`<strong>${store.name}</strong>` },
  { id: "state", label: "State", cell: health },
  { id: "path", label: "Location", wide: true, cell: (store) => html`<span class="mono">${store.path}</span>` },
  { id: "encryption", label: "Encryption", wide: true, cell: encryption },
  { id: "scrubbed", label: "Last scrub", wide: true, cell: (store) => html`<${Time} ms=${store.scrubbed_at_ms} />` },
  {
    id: "free",
    label: "Free space",
    align: "end",
    cell: (store) => (store.problem || store.is_bucket ? "–" : bytes(store.free_bytes)),
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (store) =>
      !store.id &&
      html`<${Button} small needs="VmService/InitVmBackupStore" onClick=${() => openDialog(InitDialog, { store })} aria-label=${`Initialize ${store.name}`}>
        Initialize
      <//>`,
  },
];

export function Stores() {
  /** @param {Schema<"ListVmBackupStoresReply">} reply */
  const card = (reply) => html`<${Card} flush title="Backup stores" subtitle=${`As the host ${reply.node} sees them.`}>
    <${Table} label="Backup stores" columns=${COLUMNS} rows=${reply.stores} empty=${html`<${NoStore} />`} />
  <//>`;
  return html`<${Loaded} result=${useStoresAndBuckets()}>${card}<//>`;
}

/** @param {{store: Schema<"VmBackupStore">, onClose: () => void}} props */
function InitDialog({ store, onClose }) {
  const protection = store.encrypted
    ? "The store will be encrypted with this host's key. Keep a copy of the key: without it, no backup can be restored."
    : "The store will not be encrypted, and cannot be encrypted later. To encrypt it, first set backup.keys on each host.";
  const advice = store.is_bucket
    ? "The bucket needs the same key as the store that you will copy to it."
    : "If the directory is on a network share, make sure that the share is mounted.";
  return html`<${ChangeDialog} kind="backup-store.init" title=${`Initialize the store ${store.name}`} confirm="Initialize"
    method="VmService/InitVmBackupStore" request=${{ store: store.name }}
    summary=${`${store.path} will become a backup store. ${advice} ${protection}`}
    success=${`Initialized the store ${store.name}`} onClose=${onClose} />`;
}
