// The wait for hosts that are missing since their shutdown or an outage of the cluster.
import { Button, ChangeDialog, Notice, openDialog } from "../../components/index.js";
import { duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @param {{status: Schema<"HaStatusReply">}} props */
export function AwaitedHosts({ status }) {
  const hosts = status.nodes.filter((node) => node.is_awaited).map((node) => node.name);
  const seconds = Math.max(0, ...status.vms.filter((vm) => hosts.includes(vm.node)).map((vm) => vm.wait_seconds));
  if (!seconds) return null;
  return html`<${Notice} tone="warn" title=${`Waiting for ${hosts.join(", ")} to return`}>
    <p>The last failover begins in ${duration(seconds)}. A host that returns in time keeps its VMs and all their data.</p>
    <${Button} needs="ClusterService/EndFailoverWait" onClick=${() => openDialog(EndWaitDialog, {})}>End the wait<//>
  <//>`;
}

/** @param {{onClose: () => void}} props */
export function EndWaitDialog({ onClose }) {
  /** @param {Schema<"VmHa">} vm */
  const failover = (vm) =>
    html`<li>${vm.name} fails over to ${vm.target} ${vm.wait_seconds ? `in ${duration(vm.wait_seconds)}` : "now"}.</li>`;
  /** @param {Schema<"HaStatusReply">} reply */
  const plan = (reply) =>
    reply.changed
      ? html`<ul>${reply.vms.filter((vm) => vm.state === "failing_over" && vm.target).map(failover)}</ul>`
      : html`<p>The cluster is not waiting for any host.</p>`;
  return html`<${ChangeDialog} kind="ha.end-wait" title="Stop waiting for missing hosts" confirm="End the wait" danger dryRun
    plan=${plan} method="ClusterService/EndFailoverWait" request=${{}} success="Ended the wait" onClose=${onClose}>
    <p class="muted">A replicated VM loses the writes that its replica lacks.</p>
  <//>`;
}
