// The backups in one store, newest first.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { setQuery } from "../../app/router.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Loaded,
  Menu,
  Notice,
  openDialog,
  SearchInput,
  SelectField,
  Table,
  VmLink,
} from "../../components/index.js";
import { bytes, count, dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useVm } from "../../store/cluster.js";
import { DeleteBackupDialog, RestoreDialog, RestoreDiskDialog, VerifyBackupDialog } from "../vm/backup-dialogs.js";
import { BackupFilesDialog } from "../vm/backup-files.js";
import { BadVerdict } from "../vm/recovery-points.js";
import { DrillDialog, DrillResult } from "./drills.js";
import { NoStore, useStoresAndBuckets } from "./stores.js";

const ROWS_PER_PAGE = 100;

/** @param {{backup: Schema<"VmBackup">}} props */
function VmName({ backup }) {
  return useVm(backup.name)
    ? html`<${VmLink} name=${backup.name} />`
    : html`<span>${backup.name} <${Badge}>Deleted<//></span>`;
}

/** @type {Column<Schema<"VmBackup">>[]} */
const COLUMNS = [
  {
    id: "vm",
    label: "VM",
    cell: (backup) => html`<${VmName} backup=${backup} />
      <${BadVerdict} backup=${backup} />`,
  },
  { id: "taken", label: "Taken", cell: (backup) => dateTime(backup.created_at_ms) },
  { id: "tenant", label: "Tenant", wide: true, cell: (backup) => backup.tenant },
  {
    id: "schedule",
    label: "Schedule",
    wide: true,
    cell: (backup) => backup.schedule || html`<span class="muted">Manual</span>`,
  },
  {
    id: "consistency",
    label: "Consistency",
    wide: true,
    cell: (backup) => (backup.quiesced ? "Quiesced" : "Crash-consistent"),
  },
  { id: "drill", label: "Drill", wide: true, cell: ({ drill }) => html`<${DrillResult} result=${drill} />` },
  { id: "size", label: "Disk size", align: "end", cell: (backup) => bytes(backup.size_bytes) },
  { id: "written", label: "Added to store", align: "end", wide: true, cell: (backup) => bytes(backup.written_bytes) },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (backup) =>
      html`<${Menu} iconOnly label=${`Actions for the backup ${backup.id} of ${backup.name}`} items=${[
        {
          label: "Restore",
          icon: "restore",
          needs: "VmService/RestoreVm",
          onSelect: () => openDialog(RestoreDialog, { backup }),
        },
        {
          label: "Copy a disk to a volume",
          icon: "volume",
          needs: "VmService/RestoreVmDisk",
          onSelect: () => openDialog(RestoreDiskDialog, { backup }),
        },
        {
          label: "Browse files",
          icon: "search",
          needs: "VmService/BrowseVmBackup",
          onSelect: () => openDialog(BackupFilesDialog, { backup }),
        },
        {
          label: "Verify",
          icon: "check",
          needs: "VmService/VerifyVmBackups",
          onSelect: () => openDialog(VerifyBackupDialog, { backup }),
        },
        {
          label: "Run a restore drill",
          icon: "start",
          needs: "VmService/DrillVmBackup",
          onSelect: () => openDialog(DrillDialog, { backup }),
        },
        {
          label: "Delete",
          icon: "delete",
          needs: "VmService/DeleteVmBackups",
          danger: true,
          onSelect: () => openDialog(DeleteBackupDialog, { backup }),
        },
      ]} />`,
  },
];

/** @param {{query: Record<string, string>, refresh: unknown}} props */
export function Catalog({ query, refresh }) {
  const stores = useStoresAndBuckets();
  const names = stores.data?.stores.map((store) => store.name);
  const store = query.store ?? names?.[0] ?? "";
  const result = useCall("VmService/ListVmBackups", store || stores.error ? { store } : null, { refresh });
  const [shown, setShown] = useState(ROWS_PER_PAGE);
  const search = query.q ?? "";
  if (names?.length === 0) return html`<${Card}><${NoStore} /><//>`;

  /** @param {Schema<"ListVmBackupsReply">} reply */
  const table = ({ backups, warnings }) => {
    const matches = backups
      .filter((backup) =>
        `${backup.name} ${backup.schedule} ${backup.tenant} ${backup.id}`.includes(search.toLowerCase()),
      )
      .reverse();
    const empty = backups.length
      ? html`<${Empty} icon="search" title="No backup matches the filter" />`
      : html`<${Empty} icon="backup" title="No backups">Back up a VM on its page, or create a schedule.<//>`;
    return html`${warnings.map((warning) => html`<${Notice} tone="warn">${warning}<//>`)}
      <${Card} flush>
        <${Table} label="Backups" columns=${COLUMNS} rows=${matches.slice(0, shown)} empty=${empty}
          rowKey=${(/** @type {Schema<"VmBackup">} */ backup) => backup.id} />
      <//>
      <div class="row spread">
        <span class="small muted">${matches.length > 0 && `${count(matches.length, "backup")} in the store ${store}`}</span>
        ${matches.length > shown && html`<${Button} onClick=${() => setShown(shown + ROWS_PER_PAGE)}>Show older backups<//>`}
      </div>`;
  };
  return html`<div class="toolbar">
      <${SearchInput} label="Filter backups" value=${search} onChange=${(/** @type {string} */ q) => setQuery({ q })} />
      ${
        names &&
        names.length > 1 &&
        html`<${SelectField} label="Store" hideLabel options=${names} value=${store}
          onChange=${(/** @type {string} */ name) => setQuery({ store: name })} />`
      }
    </div>
    <${Loaded} result=${stores.loading ? stores : result}>${table}<//>`;
}
