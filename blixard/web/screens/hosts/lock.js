// Shows, acquires and releases the maintenance lock.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { Button, ChangeDialog, Checkbox, Notice, openDialog, TextField, Time } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useProblems } from "../../store/problems.js";
import { can, useIdentity } from "../../store/session.js";

const GET = "ClusterService/GetMaintenanceLock";
export const ACQUIRE = "ClusterService/AcquireMaintenanceLock";
const RELEASE = "ClusterService/ReleaseMaintenanceLock";
const POLL_MS = 5000;

/** Returns the reply about the lock, or undefined while it is unknown or the caller may not read it. */
export function useLock() {
  return useCall(GET, can(GET) ? {} : null, { every: POLL_MS }).data;
}

/** @param {Schema<"MaintenanceLock">} lock */
function describe({ owner, nodes }) {
  return `${owner} holds the maintenance lock${nodes.length > 0 ? ` for ${nodes.join(", ")}` : ""}`;
}

/** A viewer may not read the lock, but finds it among the problems. */
function LockProblem() {
  const problem = useProblems().data?.problems.find(({ kind }) => kind === "maintenance_lock");
  return problem ? html`<${Notice}><bdi>${problem.summary}</bdi><//>` : null;
}

/** Says who holds the lock, if anybody does. */
export function LockNotice() {
  const reply = useLock();
  if (!can(GET)) return html`<${LockProblem} />`;
  if (!reply?.lock) return null;
  const { owner, reason, acquired_at_ms } = reply.lock;
  const release = html`<${Button} small needs=${RELEASE} onClick=${() => openDialog(ReleaseLockDialog, { owner })}>Release lock<//>`;
  return html`<${Notice} tone=${reply.expired ? "warn" : "info"} title=${describe(reply.lock)} actions=${release}>
    <p>Acquired <${Time} ms=${acquired_at_ms} />. ${reply.expired ? "The owner has stopped renewing the lock." : "Nobody else should take a host down meanwhile."}</p>
    ${reason && html`<p>Reason: <bdi>${reason}</bdi></p>`}
  <//>`;
}

/** @param {{node: Schema<"Node">, onClose: () => void}} props */
export function AcquireLockDialog({ node, onClose }) {
  const caller = useIdentity().name.replace(/[^\w@.-]/g, "-");
  const [owner, setOwner] = useState(caller.replace(/^[^A-Za-z0-9]+/, ""));
  const [reason, setReason] = useState(node.reason);
  const [allowsLoss, setAllowsLoss] = useState(false);
  const reply = useLock();
  // An acquisition replaces the lock's hosts, and the quorum check must count those that the owner already has.
  const own = reply?.lock?.owner === owner ? reply.lock : undefined;
  const nodes = [...new Set([...(own?.nodes ?? []), node.name])].sort();
  const request = { owner, nodes, reason: reason || (own?.reason ?? ""), allow_quorum_loss: allowsLoss };
  return html`<${ChangeDialog} kind="maintenance.acquire" title=${`Acquire the maintenance lock for ${node.name}`}
    confirm="Acquire" dryRun method=${ACQUIRE} request=${owner && reply ? request : null}
    plan=${() => html`<p>The owner may take ${nodes.join(" and ")} down. The lock stays until it is released.</p>`}
    success=${`${owner} holds the maintenance lock`} onClose=${onClose}>
    <p class="muted">The lock keeps playbook runs from taking another host down, and warns others who plan a drain.</p>
    <${TextField} label="Owner" name="owner" value=${owner} onChange=${setOwner} hint="Tells others whom to ask." />
    <${TextField} label="Reason" name="reason" placeholder="New memory" value=${reason} onChange=${setReason} hint="Optional." />
    <${Checkbox} label="Allow the loss of the quorum" name="allow_quorum_loss" value=${allowsLoss} onChange=${setAllowsLoss}
      hint="Needed with one or two voters. The cluster then accepts no changes while the host is down." />
  <//>`;
}

/** @param {{owner: string, onClose: () => void}} props */
export function ReleaseLockDialog({ owner, onClose }) {
  return html`<${ChangeDialog} kind="maintenance.release" title=${`Release the maintenance lock of ${owner}`} confirm="Release"
    method=${RELEASE} request=${{ owner }} success=${`${owner} no longer holds the lock`} onClose=${onClose}
    summary="Check that the owner is no longer at work. Another playbook run can then reboot any host, even during a firmware update." />`;
}
