import { useCall } from "../../api/hooks.js";
import { serverNow } from "../../api/request-id.js";
import { Button, Card, errorText, Icon } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useChanges, useCluster, useOperations } from "../../store/cluster.js";
import { can } from "../../store/session.js";
import { findings } from "./findings.js";

/** Clocks, overdue backups and damaged backups change without an event in Watch. */
const POLL_MS = 60_000;

/**
 * @template {Method} M
 * @param {M} method
 * @param {string} kind the name under which Watch reports changes
 */
function useIfAllowed(method, kind) {
  return useCall(method, can(method) ? /** @type {RequestOf<M>} */ ({}) : null, {
    every: POLL_MS,
    refresh: useChanges(kind),
  });
}

/** @param {Pick<import("./findings.js").Facts, "vms" | "nodes" | "usage">} props */
export function Attention({ vms, nodes, usage }) {
  const members = useIfAllowed("MemberService/ListMembers", "members");
  const schedules = useIfAllowed("BackupScheduleService/ListBackupSchedules", "schedules");
  const status = useIfAllowed("ClusterService/GetClusterStatus", "old_disks");
  const found = findings({
    ...{ vms, nodes, usage },
    operations: [...useOperations().values()],
    cluster: useCluster(),
    members: members.data?.members ?? [],
    schedules: schedules.data?.schedules ?? [],
    damagedBackups: status.data?.damaged_backups ?? 0,
    now: serverNow(),
  });
  const loading = members.loading || schedules.loading || status.loading;
  const error = members.error ?? schedules.error ?? status.error;
  const rows = found.map(
    ({ tone, title, detail, href }) => html`
      <li key=${title} class="tone-${tone}">
        <${Icon} name=${tone} />
        <div class="grow"><strong>${title}</strong>${detail && html`<div class="muted">${errorText({ message: detail })}</div>`}</div>
        <${Button} small href=${href} aria-label=${`View: ${title}`}>View<//>
      </li>
    `,
  );
  const conclusion = error
    ? html`<li class="tone-warn"><${Icon} name="warn" /><span>Some checks could not run. ${errorText(error)}</span></li>`
    : !found.length &&
      html`<li class=${loading ? "muted" : "tone-ok"}><${Icon} name="ok" />${loading ? "Checking…" : "Nothing needs attention."}</li>`;
  return html`<${Card} title="Needs attention" flush><ul class="feed plain-list" aria-busy=${loading}>${rows}${conclusion}</ul><//>`;
}
