// The tab for a VM's replicas and its high availability.

import { useState } from "preact/hooks";
import {
  Button,
  Card,
  ChangeDialog,
  Checkbox,
  Empty,
  Facts,
  HostLink,
  NumberField,
  openDialog,
  Segmented,
  State,
  Table,
  Time,
} from "../../components/index.js";
import { bytes, count, duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { actionsOf } from "./actions.js";
import { updateRequest } from "./form-request.js";

/** @typedef {Schema<"Standby">} Replica */

const DEFAULT_INTERVAL_SECONDS = 60;

/** @param {Schema<"VmSpec">} spec */
function settingsOf({ protect, ha = "none", max_loss_seconds = 0 }) {
  const copies = protect?.copies ?? 0;
  return {
    protect: { copies, every_seconds: protect?.every_seconds || DEFAULT_INTERVAL_SECONDS },
    ha,
    max_loss_seconds,
  };
}

/** @param {{value: boolean, onChange: (value: boolean) => void}} props */
function AllowUnprotected(props) {
  const hint = "The VM is unprotected until another host has room for it, and its pool is safe for failover.";
  return html`<${Checkbox} label="Even if the VM cannot fail over yet" name="allow_unprotected" hint=${hint} ...${props} />`;
}

/**
 * @param {ReturnType<typeof updateRequest>} request
 * @param {boolean} allowUnprotected
 */
function allowing(request, allowUnprotected) {
  return request && allowUnprotected ? { ...request, allow_unprotected: true } : request;
}

/** @param {{vm: Schema<"Vm">, onClose: () => void}} props */
function ReplicationDialog({ vm: { spec, uuid, revision }, onClose }) {
  const before = settingsOf(spec);
  const [copies, setCopies] = useState(before.protect.copies || 1);
  const [interval, setIntervalSeconds] = useState(/** @type {number | null} */ (before.protect.every_seconds));
  const [ha, setHa] = useState(before.ha === "restart");
  const [maxLoss, setMaxLoss] = useState(before.max_loss_seconds || null);
  const [allowUnprotected, setAllowUnprotected] = useState(false);
  const failsOver = ha && copies > 0;
  const turnsOn = failsOver && before.ha !== "restart";
  const wanted = {
    protect: { copies, every_seconds: interval ?? DEFAULT_INTERVAL_SECONDS },
    ha: /** @type {Schema<"HaMode">} */ (failsOver ? "restart" : "none"),
    max_loss_seconds: failsOver ? (maxLoss ?? 0) : before.max_loss_seconds,
  };
  return html`
    <${ChangeDialog}
      kind="vm.replication"
      uuid=${uuid}
      title="Replication of ${spec.name}"
      confirm="Save"
      danger=${copies === 0}
      method="VmService/ApplyVm"
      request=${allowing(updateRequest(spec.name ?? "", before, wanted), turnsOn && allowUnprotected)}
      base=${{ spec, revision }}
      dryRun
      summary=${copies === 0 && before.protect.copies > 0 && "The existing replicas are deleted."}
      success="Updated the replication of ${spec.name}"
      onClose=${onClose}
    >
      <${Segmented}
        label="Replicas on other hosts"
        name="spec.protect.copies"
        options=${[{ value: "0", label: "None" }, "1", "2", "3"]}
        value=${String(copies)}
        onChange=${(/** @type {string} */ value) => setCopies(Number(value))}
      />
      <${NumberField}
        label="Replication interval"
        name="spec.protect.every_seconds"
        unit="seconds"
        min="1"
        hint="A failover loses what the guest wrote since the last replication."
        disabled=${copies === 0}
        value=${interval}
        onChange=${setIntervalSeconds}
      />
      <${Checkbox}
        label="Fail over automatically (high availability)"
        name="spec.ha"
        hint="Needs three voters and fencing. The guest is frozen while its host has no quorum."
        disabled=${copies === 0}
        value=${failsOver}
        onChange=${setHa}
      />
      ${turnsOn && html`<${AllowUnprotected} value=${allowUnprotected} onChange=${setAllowUnprotected} />`}
      ${
        failsOver &&
        html`
          <${NumberField}
            label="Allowed lag for a failover"
            name="spec.max_loss_seconds"
            unit="seconds"
            min="1"
            placeholder="Two intervals plus 30 s"
            hint="An older replica starts only on request."
            value=${maxLoss}
            onChange=${setMaxLoss}
          />
        `
      }
    <//>
  `;
}

/** @param {{vm: Schema<"Vm">, onClose: () => void}} props The VM is on a shared pool, and needs no replica. */
function HighAvailabilityDialog({ vm: { spec, uuid, revision }, onClose }) {
  const [allowUnprotected, setAllowUnprotected] = useState(false);
  const turnsOn = spec.ha !== "restart";
  const verb = turnsOn ? "Turn on" : "Turn off";
  const summary = turnsOn
    ? "If its host fails, the VM restarts on another host of the pool. This needs three voters and fencing. The guest is killed if its host loses the quorum."
    : "If its host fails, the VM stays down until the host returns or an administrator fails the VM over.";
  return html`
    <${ChangeDialog}
      kind="vm.ha"
      uuid=${uuid}
      title="${verb} high availability for ${spec.name}"
      confirm=${verb}
      method="VmService/ApplyVm"
      request=${allowing(updateRequest(spec.name ?? "", spec, { ha: turnsOn ? "restart" : "none" }), allowUnprotected)}
      base=${{ spec, revision }}
      dryRun
      summary=${summary}
      success="Updated the high availability of ${spec.name}"
      onClose=${onClose}
    >
      ${turnsOn && html`<${AllowUnprotected} value=${allowUnprotected} onChange=${setAllowUnprotected} />`}
    <//>
  `;
}

/** @param {Replica} replica */
function replicaState({ damaged, taken_at_ms, late, message }) {
  const [value, label] = damaged
    ? ["damaged", "Damaged"]
    : !taken_at_ms
      ? ["copying", "First copy"]
      : late
        ? ["late", "Behind"]
        : ["ok", "Up to date"];
  return html`<${State} value=${value} label=${label} />${message && html`<div class="muted small vm-text">${message}</div>`}`;
}

/** @type {Column<Replica>[]} */
const COLUMNS = [
  { id: "node", label: "Host", cell: ({ node }) => html`<${HostLink} name=${node} />` },
  { id: "state", label: "State", cell: replicaState },
  { id: "taken", label: "Checkpoint", wide: true, cell: ({ taken_at_ms }) => html`<${Time} ms=${taken_at_ms} />` },
  {
    id: "lag",
    label: "Lag",
    align: "end",
    cell: ({ taken_at_ms, age_seconds }) => (taken_at_ms ? duration(age_seconds) : "–"),
  },
  { id: "size", label: "Size", align: "end", wide: true, cell: ({ size_bytes }) => bytes(size_bytes) },
];

/** @param {{ha: Schema<"VmHa"> | null | undefined, shared?: boolean, killed?: boolean}} props */
function HighAvailability({ ha, shared = false, killed = shared }) {
  if (!ha)
    return html`<p class="muted">Off. If the host fails, the VM stays down until the host returns or an administrator fails the VM over.</p>`;
  const items = [
    ["State", html`<${State} value=${ha.state} />`],
    ha.message && ["Reason", ha.message],
    ha.target && ["Would fail over to", html`<${HostLink} name=${ha.target} />${!ha.starts && ", and stay stopped"}`],
    ha.target && !shared && ["Would lose", `The writes of the last ${duration(ha.loss_seconds)}`],
    ha.failover_seconds > 0 && ["Would take", `About ${duration(ha.failover_seconds)}`],
    ha.delay_reason && ["Delay", ha.delay_reason],
    !shared && ["Allowed lag", duration(ha.max_loss_seconds)],
    ["Without a quorum", killed ? "An armed guest is killed, and its host may be reset" : "An armed guest is frozen"],
  ];
  return html`<${Facts} items=${items} />`;
}

/** @param {import("./vm.js").TabProps} props */
export function Replication({ vm, row, allows }) {
  const { copies, every_seconds } = settingsOf(vm.spec).protect;
  const configure = (/** @type {string} */ label, dialog = ReplicationDialog) =>
    allows("VmService/UpdateVm") &&
    html`<${Button} icon="edit" onClick=${() => openDialog(dialog, { vm })}>${label}<//>`;
  if (row.on_shared_pool) {
    return html`
      <${Card}>
        <${Empty} icon="replica" title="${row.name} needs no replica">
          The VM is on the shared pool ${vm.status.pool}, so it can fail over to another host of that pool.
        <//>
      <//>
      <${Card} title="High availability" actions=${configure(vm.spec.ha === "restart" ? "Turn off" : "Turn on", HighAvailabilityDialog)}>
        <${HighAvailability} ha=${vm.status.ha} shared />
      <//>
    `;
  }
  if (copies === 0) {
    return html`
      <${Card}>
        <${Empty} icon="replica" title="${row.name} is not replicated" action=${configure("Set up replication")}>
          With a replica of its disks on another host, the VM can fail over when its own host is lost.
        <//>
      <//>
    `;
  }
  const { failover } = actionsOf(row);
  const actions = html`
    ${failover && allows("VmService/RecoverVm") && html`<${Button} kind="danger" onClick=${failover.onSelect}>Fail over<//>`}
    ${configure("Configure")}
  `;
  const { protection, ha } = vm.status;
  return html`
    <${Card} title="Replicas" subtitle="${count(copies, "replica")}, updated every ${duration(every_seconds)}" actions=${actions} flush>
      <${Table} label="Replicas" columns=${COLUMNS} rows=${protection?.copies ?? []} empty=${protection?.message || "No host has been chosen yet."} />
    <//>
    ${protection?.verification && html`<${Card} title="Verification"><p class="vm-text">${protection.verification.message}</p><//>`}
    <${Card} title="High availability"><${HighAvailability} ha=${ha} killed=${Boolean(vm.spec.devices?.length)} /><//>
  `;
}
