// The simulated loss of each host.
import { useCall } from "../../api/hooks.js";
import { setQuery } from "../../app/router.js";
import { Badge, Card, HostLink, Loaded, SelectField, Table, VmLink } from "../../components/index.js";
import { duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";

/** @param {Schema<"HostLoss">} loss */
function verdict(loss) {
  if (!loss.keeps_quorum) return html`<${Badge} tone="danger">Quorum is lost<//>`;
  if (loss.survives && !loss.vms_without_ha.length) return html`<${Badge} tone="ok">Survives<//>`;
  return html`<${Badge} tone=${loss.survives ? "warn" : "danger"}>VMs stay down<//>`;
}

/** @param {Schema<"HostLoss">} loss */
function outcomes({ vms, vms_without_ha }) {
  if (!vms.length && !vms_without_ha.length) return html`<span class="muted">No running VM is affected</span>`;
  const links = vms_without_ha.map((name, index) => html`${index > 0 && ", "}<${VmLink} name=${name} />`);
  return html`${vms.map(outcome)}
    ${links.length > 0 && html`<div><span class="text-warn">Down, without high availability:</span> ${links}</div>`}`;
}

/** @param {Schema<"VmHa">} vm */
function expectedTime({ failover_seconds, delay_reason }) {
  return `Takes about ${duration(failover_seconds)}${delay_reason && `: ${delay_reason}`}`;
}

/** @param {Schema<"VmHa">} vm */
function outcome(vm) {
  const link = html`<${VmLink} name=${vm.name} />`;
  if (vm.state !== "protected" || !vm.target) {
    return html`<div>${link}${" "}<span class="text-danger">stays down</span>: ${vm.message}</div>`;
  }
  return html`<div>
    ${link} ${vm.starts ? "starts on" : "stays stopped, on"} ${vm.target}${" "}
    <span class="muted">and loses up to ${duration(vm.loss_seconds)} of writes</span>
    ${vm.failover_seconds > 0 && html`<div class="muted small">${expectedTime(vm)}</div>`}
  </div>`;
}

/** @type {Column<Schema<"HostLoss">>[]} */
const COLUMNS = [
  { id: "host", label: "Without", cell: (loss) => html`<${HostLink} name=${loss.node} />` },
  { id: "verdict", label: "Result", cell: verdict },
  { id: "vms", label: "VMs", cell: outcomes },
];

/**
 * @param {{without: string, hosts?: string[]}} props `without` is the host to simulate, or "" for each in turn.
 *   With `hosts`, the user can choose among them.
 */
export function LossPlan({ without, hosts }) {
  const plan = useCall("ClusterService/PlanHa", { without }, { every: 10_000, refresh: useChanges("ha") });
  const chooser =
    hosts &&
    html`<${SelectField} label="Without host" hideLabel name="without" value=${without}
      options=${[{ value: "", label: "Each host in turn" }, ...hosts.map((name) => ({ value: name, label: `Without ${name}` }))]}
      onChange=${(/** @type {string} */ name) => setQuery({ without: name })} />`;
  /** @param {Schema<"HaPlanReply">} reply */
  const table = (reply) => html`<${Table} label="Failover plan" columns=${COLUMNS} rows=${reply.losses} />`;
  return html`<${Card} flush title=${hosts ? "If a host failed now" : "If this host failed now"} actions=${chooser}
    subtitle="A simulation with the rules of a real failover.">
    <${Loaded} result=${plan}>${table}<//>
  <//>`;
}
