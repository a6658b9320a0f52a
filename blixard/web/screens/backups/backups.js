// Backups: what the stores hold, the schedules that fill them, and the jobs that are running.
import { useEffect, useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import { Card, Page, Progress, Tabs, VmLink } from "../../components/index.js";
import { bytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useSelected } from "../../lib/observable.js";
import { snapshot, useChanges } from "../../store/cluster.js";
import { can } from "../../store/session.js";
import { Catalog } from "./catalog.js";
import { OffsiteCopies } from "./offsite.js";
import { Schedules } from "./schedules.js";
import { Stores } from "./stores.js";

const ACTIVE_POLL_MS = 2000;
const IDLE_POLL_MS = 5000;

/** @type {{id: string, label: string, needs: Method, view: (props: {query: Record<string, string>, refresh: unknown}) => Children}[]} */
const TABS = [
  { id: "all", label: "Backups", needs: "VmService/ListVmBackups", view: Catalog },
  { id: "schedules", label: "Schedules", needs: "BackupScheduleService/ListBackupSchedules", view: Schedules },
  { id: "stores", label: "Stores", needs: "VmService/ListVmBackupStores", view: Stores },
  { id: "offsite", label: "Off-site", needs: "OffsiteCopyService/ListOffsiteCopies", view: OffsiteCopies },
];

/** @param {{params: {tab?: string}, query: Record<string, string>}} props */
export default function Backups({ params, query }) {
  const [every, setEvery] = useState(IDLE_POLL_MS);
  const jobs = useCall("VmService/ListBackupJobs", {}, { every }).data?.jobs ?? [];
  useEffect(() => setEvery(jobs.length ? ACTIVE_POLL_MS : IDLE_POLL_MS), [jobs.length]);
  const tabs = TABS.filter((tab) => can(tab.needs)).map((tab) => ({ ...tab, href: href("backups", tab.id) }));
  const current = tabs.find((tab) => tab.id === params.tab) ?? tabs[0];
  const View = current?.view ?? Catalog;
  // A short job can begin and end between two polls, but it changes the time of its VM's last backup.
  const lastBackups = useSelected(snapshot, ({ vms }) =>
    [...vms.values()].reduce((sum, vm) => sum + (vm.backup?.last?.at_ms ?? 0), 0),
  );
  // A listing reads the store, so it is repeated only when a job has begun or ended, or a drill has a result.
  const refresh = [useChanges("drills"), lastBackups, ...jobs.map((job) => job.name)].join();
  return html`<${Page} title="Backups" tabs=${html`<${Tabs} label="Backups" current=${current?.id} tabs=${tabs} />`}>
    ${jobs.length > 0 && html`<${Card} title="Running now"><div class="stack">${jobs.map(job)}</div><//>`}
    <${View} query=${query} refresh=${refresh} />
  <//>`;
}

/** @param {Schema<"BackupJob">} running */
function job({ kind, name, node, schedule, done_bytes, total_bytes }) {
  const action = kind === "restore" ? "Restoring" : "Backing up";
  return html`<div key=${name}>
    <div>${action} <${VmLink} name=${name} /> <span class="muted">on ${node}${schedule && ` for the schedule ${schedule}`}</span></div>
    <${Progress} label=${`${action} ${name}`} value=${done_bytes} max=${total_bytes}
      text=${total_bytes ? `${bytes(done_bytes)} of ${bytes(total_bytes)}` : "Starting"} />
  </div>`;
}
