// Notification targets: the mail recipients and webhooks that learn of problems, failovers and failed backups.
import { call } from "../../api/client.js";
import { asApiError } from "../../api/errors.js";
import { useCall } from "../../api/hooks.js";
import {
  Button,
  Card,
  Empty,
  Loaded,
  Menu,
  openDialog,
  Page,
  State,
  Table,
  Time,
  toast,
} from "../../components/index.js";
import { count } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { DELETE, DeleteDialog, SET, TargetDialog } from "./dialogs.js";

/** @typedef {Schema<"NotificationTarget">} Target */

const TEST = "NotificationService/SendTestNotification";

/** @param {string} name */
export async function sendTest(name, sender = "") {
  toast({ tone: "info", title: `Sending a test message to ${name}`, expires: true });
  try {
    const { node } = await call(TEST, { name, node: sender });
    toast({ tone: "ok", title: `${name} has accepted a test message from ${node}` });
  } catch (error) {
    toast({ tone: "danger", title: "The test has failed", message: asApiError(error).message });
  }
}

/** @param {Target} target */
function delivery({ error, pending_events, delivered_at_ms }) {
  const pending = pending_events > 0 && html`<div class="muted small">${count(pending_events, "pending event")}</div>`;
  if (error) {
    return html`<${State} value="failed" tone="danger" /><div class="muted small">${error}</div>${pending}`;
  }
  return html`${delivered_at_ms ? html`<${Time} ms=${delivered_at_ms} />` : html`<span class="muted">None yet</span>`}${pending}`;
}

/** @type {Column<Target>[]} */
const COLUMNS = [
  {
    id: "name",
    label: "Target",
    sort: ({ spec }) => spec.name,
    cell: ({ spec }) => html`<strong>${spec.name}</strong>`,
  },
  {
    id: "destination",
    label: "Destination",
    wide: true,
    cell: ({ spec, destination }) => html`${destination}<div class="muted small">${spec.recipients.join(", ")}</div>`,
  },
  { id: "severity", label: "Minimum severity", wide: true, cell: ({ spec }) => spec.min_severity },
  { id: "delivery", label: "Last delivery", cell: delivery },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (target) =>
      html`<${Menu} iconOnly label=${`Actions for ${target.spec.name}`} items=${[
        { label: "Send a test message", icon: "mail", needs: TEST, onSelect: () => sendTest(target.spec.name) },
        { label: "Edit", icon: "edit", needs: SET, onSelect: () => openDialog(TargetDialog, { target }) },
        {
          label: "Delete",
          icon: "delete",
          needs: DELETE,
          danger: true,
          onSelect: () => openDialog(DeleteDialog, { name: target.spec.name }),
        },
      ]} />`,
  },
];

export default function Notifications() {
  const refresh = useChanges("notifications");
  const result = useCall("NotificationService/ListNotificationTargets", {}, { every: 30_000, refresh });
  const targets = result.data?.targets ?? [];
  const create = html`<${Button} kind="primary" icon="plus" needs=${SET} onClick=${() => openDialog(TargetDialog, {})}>
    Create target
  <//>`;
  const empty = html`<${Empty} icon="mail" title="No notification targets">A target is a list of mail recipients, or a webhook.<//>`;
  return html`<${Page} title="Notifications" actions=${create} subtitle="The cluster reports problems, failovers and failed backups to each target.">
    <${Card} flush>
      <${Loaded} result=${result}>
        ${() => html`<${Table} label="Notification targets" columns=${COLUMNS} rows=${targets} initialSort="name"
          empty=${empty} rowKey=${(/** @type {Target} */ target) => target.spec.name} />`}
      <//>
    <//>
  <//>`;
}
