import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Loaded,
  Menu,
  Notice,
  openDialog,
  Progress,
  SelectField,
  State,
  Table,
  Time,
} from "../../components/index.js";
import { bytes, dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { DrillDialog, DrillResult } from "../backups/drills.js";
import {
  DeleteBackupDialog,
  RestoreDialog,
  RestoreDiskDialog,
  TakeBackupDialog,
  VerifyBackupDialog,
} from "./backup-dialogs.js";
import { BackupFilesDialog } from "./backup-files.js";
import { BadVerdict } from "./recovery-points.js";

/** @import { TabProps } from "./vm.js" */
/** @typedef {Schema<"VmBackup">} Backup */

/**
 * @param {Pick<TabProps, "vm" | "allows">} props
 * @returns {Column<Backup>[]}
 */
function columnsFor({ vm, allows }) {
  /** @param {Backup} backup */
  const menu = (backup) => {
    const opens = (/** @type {typeof VerifyBackupDialog} */ dialog) => () => openDialog(dialog, { backup });
    const items = [
      allows("VmService/RestoreVm") && { label: "Restore", icon: "restore", onSelect: opens(RestoreDialog) },
      allows("VmService/RestoreVmDisk") && {
        label: "Copy a disk to a volume",
        icon: "volume",
        onSelect: opens(RestoreDiskDialog),
      },
      allows("VmService/BrowseVmBackup") && {
        label: "Browse files",
        icon: "search",
        onSelect: opens(BackupFilesDialog),
      },
      allows("VmService/VerifyVmBackups") && { label: "Verify", icon: "check", onSelect: opens(VerifyBackupDialog) },
      allows("VmService/DrillVmBackup") && {
        label: "Run a restore drill",
        icon: "start",
        onSelect: opens(DrillDialog),
      },
      allows("VmService/DeleteVmBackups") && {
        label: "Delete",
        icon: "delete",
        danger: true,
        onSelect: opens(DeleteBackupDialog),
      },
    ];
    return html`<${Menu} label="Actions for the backup ${backup.id}" icon="more" iconOnly small kind="quiet" items=${items} />`;
  };
  /** @param {Backup} backup */
  const taken = (backup) => html`
    <span class="nowrap">${dateTime(backup.created_at_ms)}</span>${" "}
    ${backup.uuid !== vm.uuid && html`<${Badge}>An earlier VM with this name<//>`}
    <${BadVerdict} backup=${backup} />
  `;
  return [
    { id: "taken", label: "Taken", sort: (backup) => backup.created_at_ms, cell: taken },
    {
      id: "schedule",
      label: "Schedule",
      wide: true,
      cell: ({ schedule }) => schedule || "Manual",
    },
    {
      id: "consistency",
      label: "Consistency",
      wide: true,
      cell: ({ quiesced }) => (quiesced ? "Quiesced" : "Crash-consistent"),
    },
    { id: "drill", label: "Drill", wide: true, cell: ({ drill }) => html`<${DrillResult} result=${drill} />` },
    { id: "size", label: "Disk size", align: "end", cell: ({ size_bytes }) => bytes(size_bytes) },
    {
      id: "written",
      label: "Added to store",
      align: "end",
      wide: true,
      cell: ({ written_bytes }) => bytes(written_bytes),
    },
    { id: "actions", label: "Actions", hideLabel: true, align: "end", cell: menu },
  ];
}

/** @param {{job: Schema<"BackupJob">}} props */
function RunningJob({ job: { kind, done_bytes, total_bytes } }) {
  const title = kind === "restore" ? "A restore is running" : "A backup is running";
  return html`<${Notice} title=${title}><${Progress} label=${title} value=${done_bytes} max=${total_bytes} /><//>`;
}

/** @param {{name: string}} props */
function Schedules({ name }) {
  const result = useCall("BackupScheduleService/ListBackupSchedules", {}, { every: 30_000 });
  /** @param {ReplyOf<"BackupScheduleService/ListBackupSchedules">} reply */
  const table = ({ schedules }) => {
    const rows = schedules.flatMap(({ spec, vms }) =>
      vms.filter((vm) => vm.name === name).map((run) => ({ spec, run })),
    );
    /** @type {Column<(typeof rows)[number]>[]} */
    const columns = [
      { id: "name", label: "Schedule", cell: ({ spec }) => html`<strong>${spec.name}</strong>` },
      {
        id: "state",
        label: "State",
        cell: ({ run }) =>
          html`<${State} value=${run.overdue ? "overdue" : run.state} /><div class="muted small vm-text">${run.message}</div>`,
      },
      { id: "last", label: "Last backup", wide: true, cell: ({ run }) => html`<${Time} ms=${run.backup_at_ms} />` },
      { id: "next", label: "Next backup", cell: ({ run }) => html`<${Time} ms=${run.due_at_ms} />` },
    ];
    return html`<${Table} label="Schedules" columns=${columns} rows=${rows} empty="No schedule backs up this VM." />`;
  };
  const manage = html`<${Button} small href=${href("backups", "schedules")}>All schedules<//>`;
  return html`<${Card} title="Schedules" actions=${manage} flush><${Loaded} result=${result}>${table}<//><//>`;
}

/** @param {TabProps & {stores: Schema<"VmBackupStore">[]}} props */
function StoreBackups({ vm, row: { name, uuid, backup }, allows, stores }) {
  const [chosen, choose] = useState("");
  const { name: store, problem } = stores.find((each) => each.name === chosen) ?? stores[0];
  const jobs = useCall("VmService/ListBackupJobs", { name }, { every: 3000 }).data?.jobs ?? [];
  const refresh = `${jobs.length} ${useChanges("drills")} ${backup?.last?.id}`;
  const result = useCall("VmService/ListVmBackups", { name, store }, { refresh, every: 60_000 });
  const actions = html`
    ${stores.length > 1 && html`<${SelectField} label="Store" hideLabel options=${stores.map((each) => each.name)} value=${store} onChange=${choose} />`}
    ${allows("VmService/BackupVm") && html`<${Button} icon="backup" onClick=${() => openDialog(TakeBackupDialog, { name, uuid, stores, store })}>Back up now<//>`}
  `;
  const empty = html`<${Empty} icon="backup" title="No backups">The store ${store} has no backup of ${name}.<//>`;
  /** @param {ReplyOf<"VmService/ListVmBackups">} reply */
  const table = ({ backups }) => html`
    <${Table} label="Backups" columns=${columnsFor({ vm, allows })} rows=${backups} rowKey=${(/** @type {Backup} */ each) => each.id} initialSort="-taken" empty=${empty} />
  `;
  return html`
    ${problem && html`<${Notice} tone="warn" title="The store ${store} is not writable">${problem}<//>`}
    ${result.data?.warnings.map((warning) => html`<${Notice} tone="warn">${warning}<//>`)}
    ${jobs.map((job) => html`<${RunningJob} job=${job} />`)}
    <${Card} title="Backups" subtitle="In the store ${store}" actions=${actions} flush><${Loaded} result=${result}>${table}<//><//>
    <${Schedules} name=${name} />
  `;
}

/** @param {TabProps} props */
export function Backups(props) {
  // The VM's own host takes the backups. While that host is unreachable, the serving node's stores can still restore.
  const { node, state } = props.row;
  const result = useCall("VmService/ListVmBackupStores", { node: state === "unknown" ? "" : node });
  const none = html`
    <${Card}>
      <${Empty} icon="backup" title="No backup store is configured">
        Name a directory in the setting <code>backup.stores</code> of the nodes, and then initialize the store.
      <//>
    <//>
  `;
  /** @param {ReplyOf<"VmService/ListVmBackupStores">} reply */
  const content = ({ stores }) => (stores.length > 0 ? html`<${StoreBackups} ...${props} stores=${stores} />` : none);
  return html`<${Loaded} result=${result}>${content}<//>`;
}
