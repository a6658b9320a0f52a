// The dialogs and checks that only the remedy of a problem offers.
import { call } from "../../api/client.js";
import { ChangeDialog, Facts, toast } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @param {Schema<"RestorePauseReply">} reply */
function recoveryPlan({ plan }) {
  const sections = {
    "Taken from data that is newer than the state": plan?.changes,
    "Nodes whose data is not compared yet": plan?.awaited_nodes,
    "Pools whose data is not compared yet": plan?.awaited_pools,
    "Kept until you decide": plan?.undecided,
    "Deleted when the pause ends": plan?.deletions,
  };
  const lists = Object.entries(sections).flatMap(([title, lines]) =>
    lines?.length ? [html`<p>${title}:</p><ul>${lines.map((line) => html`<li>${line}</li>`)}</ul>`] : [],
  );
  return html`<div>${lists.length ? lists : "No data is newer than the state, and no deletion is due."}</div>`;
}

/** @param {{onClose: () => void}} props */
export function ResumeDialog({ onClose }) {
  return html`<${ChangeDialog} kind="recovery.resume" title="Resume backups and cleanup" confirm="Resume" dryRun plan=${recoveryPlan}
    method="ClusterService/SetRestorePause" request=${{ resume: true }} success="Resumed backups and cleanup" onClose=${onClose}
    summary="Check the data of the VMs first. Overdue backups start at once, and the retention rules then delete older backups." />`;
}

/** @param {Schema<"PlatformReply">} reply */
function baselinePlan({ changed, newest }) {
  if (!changed || !newest) return html`<p>Nothing would change.</p>`;
  const facts = [
    ["Machine type", newest.machine],
    ["CPU model", newest.cpus.map((cpu) => cpu.model).join(", ")],
  ];
  return html`<${Facts} items=${facts} />`;
}

/** @param {{onClose: () => void}} props */
export function BaselineDialog({ onClose }) {
  return html`<${ChangeDialog} kind="platform.raise" title="Update the CPU baseline" confirm="Update" dryRun plan=${baselinePlan}
    method="ClusterService/RaisePlatform" request=${{}} success="The CPU baseline fits all hosts" onClose=${onClose}
    summary="New VMs get the newest baseline that all hosts support. Existing VMs keep their baseline." />`;
}

/** @param {{name: string, source: string, onClose: () => void}} props */
export function ResyncDialog({ name, source, onClose }) {
  return html`<${ChangeDialog} kind="host.resync" title="Replace the cluster state of ${name}" confirm="Resync" danger
    method="MemberService/ResyncState" request=${{ name, source }} success="${name} has the state of ${source}" onClose=${onClose}
    summary="${name} saves its state to a file, copies the state of ${source}, and makes its guests match that state." />`;
}

/** @param {{name: string, onClose: () => void}} props */
export function RenewDialog({ name, onClose }) {
  return html`<${ChangeDialog} kind="host.renew-certificate" title="Renew the certificate of ${name}" confirm="Renew"
    method="MemberService/RenewMemberCertificate" request=${{ name }} success="${name} has a new certificate" onClose=${onClose}
    summary="${name} gets a new certificate from the cluster's CA. No connection is interrupted." />`;
}

/** @param {{store: string, node: string, onClose: () => void}} props */
export function PruneStoreDialog({ store, node, onClose }) {
  return html`<${ChangeDialog} kind="backup-store.prune" title="Free the unused space in ${store}" confirm="Free space"
    method="VmService/DeleteVmBackups" request=${{ store, node }} success="Pruned the store ${store}" onClose=${onClose}
    summary="${node} removes the data that no backup uses. No backup is deleted." />`;
}

/** @param {string} name */
export async function checkBmc(name) {
  await call("NodeService/CheckNodeBmc", { name });
  toast({
    tone: "info",
    title: `Checking the BMC of ${name}`,
    message: "The problem clears if the check passes.",
    expires: true,
  });
}
