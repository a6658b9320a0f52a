// The dialogs that migrate, fail over, clone, rename and delete a VM.

import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { address, href, navigate } from "../../app/router.js";
import {
  ChangeDialog,
  Checkbox,
  Facts,
  NumberField,
  PlanList,
  SelectField,
  TextField,
  Time,
} from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useNodes } from "../../store/cluster.js";
import { PoolField } from "../pools/pool-field.js";
import { useDeletionSummary } from "../vms/retention.js";
import { previewState } from "./power-dialogs.js";

/** @import { VmDialogProps } from "./power-dialogs.js" */

/**
 * Leaves a VM's page when its address stops being valid. A dialog that was opened from the VM list leaves nothing.
 * @param {string} name
 * @param {string} target
 */
function leavePageOf(name, target) {
  if (`${address.value.path}/`.startsWith(`/vms/${name}/`)) navigate(target, { replace: true });
}

/**
 * The options of a field that selects a host, with an automatic choice first.
 * @param {string} automatic
 * @param {string} [except]
 */
export function useHostOptions(automatic, except) {
  const hosts = [...useNodes().values()].filter(({ name }) => name !== except);
  const options = hosts.map(({ name, state, silent_since_ms }) => {
    const condition = silent_since_ms ? "unreachable" : state;
    return { value: name, label: condition === "active" ? name : `${name} (${condition})` };
  });
  return [{ value: "", label: automatic }, ...options.sort((a, b) => a.value.localeCompare(b.value))];
}

/** @param {VmDialogProps & {to?: string}} props */
export function MigrateDialog({ vm: { name, uuid, node, state }, to = "", onClose }) {
  const [target, setTarget] = useState(to);
  const [offline, setOffline] = useState(false);
  const [force, setForce] = useState(false);
  const [limit, setLimit] = useState(/** @type {number | null} */ (null));
  const hosts = useHostOptions("The best host", node);
  return html`
    <${ChangeDialog}
      kind="vm.migrate"
      uuid=${uuid}
      title="Migrate ${name}"
      confirm="Migrate"
      method="VmService/MigrateVm"
      request=${{ vm_name: name, target_node_id: target, offline, force, mib_per_second: limit ?? 0 }}
      dryRun
      success="Migrating ${name}"
      onClose=${onClose}
    >
      <div class="form-row">
        <${SelectField} label="Target host" name="target_node_id" options=${hosts} value=${target} onChange=${setTarget} />
        <${NumberField} label="Bandwidth limit" name="mib_per_second" unit="MiB/s" min="1" placeholder="Default" value=${limit} onChange=${setLimit} />
      </div>
      ${
        state !== "stopped" &&
        html`
          <${Checkbox}
            label="Shut the guest down for the migration"
            name="offline"
            hint="Needed if the hosts' CPUs differ."
            value=${offline}
            onChange=${setOffline}
          />
        `
      }
      <${Checkbox} label="Override placement rules and capacity warnings" name="force" value=${force} onChange=${setForce} />
    <//>
  `;
}

/** @param {ReplyOf<"VmService/RecoverVm">} reply */
function failoverPlan({ vm, recovery }) {
  if (!recovery) return html`<${PlanList} items=${[{ icon: "ok", text: "Nothing would change." }]} />`;
  const { source, target, copy_at_ms, off_since, from_pool, starts, notes } = recovery;
  const withoutStart = vm?.status.state === "deleting" ? `${target} deletes the VM` : "The VM stays stopped";
  const facts = [
    ["Route", `${source} → ${target}`],
    !from_pool && ["Replica taken", html`<${Time} ms=${copy_at_ms} />`],
    [
      "Data loss",
      from_pool
        ? "None: the disks are on a shared pool"
        : off_since
          ? "None: the guest has been off since then"
          : "Everything that the guest wrote after that time",
    ],
    ["Afterwards", starts ? `The guest boots on ${target}` : withoutStart],
  ];
  return html`<${Facts} items=${facts} /><${PlanList} items=${notes.map((text) => ({ icon: "info", text }))} />`;
}

/** @param {VmDialogProps} props */
export function FailoverDialog({ vm: { name, uuid, node, state, on_shared_pool }, onClose }) {
  const [target, setTarget] = useState("");
  const [hostIsOff, setHostIsOff] = useState(false);
  const [force, setForce] = useState(false);
  const replicas = useCall("VmService/GetVmStatus", { name }).data?.vm?.status.protection?.copies ?? [];
  const otherHosts = [...useNodes().keys()].filter((host) => host !== node).sort();
  const options = on_shared_pool
    ? [{ value: "", label: "Automatic" }, ...otherHosts]
    : [{ value: "", label: "The newest replica" }, ...replicas.map((replica) => replica.node)];
  return html`
    <${ChangeDialog}
      kind="vm.failover"
      uuid=${uuid}
      title="Fail over ${name}"
      confirm="Fail over"
      danger
      method="VmService/RecoverVm"
      request=${{ name, from_node: node, node: target, host_is_off: hostIsOff, force }}
      dryRun
      plan=${failoverPlan}
      success="${name} has failed over"
      onClose=${onClose}
    >
      <${SelectField} label=${on_shared_pool ? "Host" : "Replica"} name="node" options=${options} value=${target} onChange=${setTarget} />
      ${
        (state === "unknown" || state === "deleting") &&
        html`
          <${Checkbox}
            label="I have made sure that ${node} is powered off"
            name="host_is_off"
            required
            hint="If the host is still running, the VM runs twice (split brain)."
            value=${hostIsOff}
            onChange=${setHostIsOff}
          />
        `
      }
      <${Checkbox} label="Override placement rules and cordons" name="force" value=${force} onChange=${setForce} />
    <//>
  `;
}

/** @param {VmDialogProps & {snapshot?: string}} props */
export function CloneDialog({ vm: { name, uuid, node }, snapshot = "", onClose }) {
  const [clone, setClone] = useState(`${name}-clone`);
  const [source, setSource] = useState(snapshot);
  const [pool, setPool] = useState("");
  const [start, setStart] = useState(false);
  const snapshots = useCall("VmService/ListVmSnapshots", { name }).data?.snapshots ?? [];
  const ready = snapshots.filter(({ state }) => state === "ready").map((each) => each.name);
  const request = {
    spec: { name: clone, ...(pool && { pool }) },
    clone_of: name,
    from_snapshot: source,
    state: start ? "started" : "present",
    create_only: true,
  };
  return html`
    <${ChangeDialog}
      kind="vm.clone"
      uuid=${uuid}
      title="Clone ${name}"
      confirm="Clone"
      method="VmService/ApplyVm"
      request=${clone ? request : null}
      dryRun
      summary="The clone is created on ${node}, with copies of the disks and its own addresses. It gets no labels, replicas or high availability."
      success="Cloning ${name}"
      onDone=${() => navigate(href("vms", clone))}
      onClose=${onClose}
    >
      <${TextField} label="Name of the clone" name="spec.name" required value=${clone} onChange=${setClone} />
      ${
        ready.length > 0 &&
        html`
          <${SelectField}
            label="Copy the disks from"
            name="from_snapshot"
            options=${[{ value: "", label: "Their current state" }, ...ready]}
            value=${source}
            onChange=${setSource}
          />
        `
      }
      <${PoolField} name="spec.pool" automatic="Same as ${name}" value=${pool} onChange=${setPool} />
      <${Checkbox} label="Start the clone" name="state" value=${start} onChange=${setStart} />
    <//>
  `;
}

/** @param {VmDialogProps} props */
export function RenameDialog({ vm: { name, uuid }, onClose }) {
  const [newName, setNewName] = useState(name);
  return html`
    <${ChangeDialog}
      kind="vm.rename"
      uuid=${uuid}
      title="Rename ${name}"
      confirm="Rename"
      method="VmService/ApplyVm"
      request=${newName && newName !== name ? { spec: { name }, new_name: newName } : null}
      dryRun
      summary="A running guest is not interrupted, and keeps its host name."
      success="Renamed ${name} to ${newName}"
      onDone=${() => leavePageOf(name, href("vms", newName))}
      onClose=${onClose}
    >
      <${TextField} label="New name" name="new_name" required value=${newName} onChange=${setNewName} />
    <//>
  `;
}

/** @param {VmDialogProps} props */
export function DeleteDialog({ vm: { name, uuid, state }, onClose }) {
  const [force, setForce] = useState(false);
  const off = state === "stopped" || state === "failed";
  // DeleteVm refuses a running VM, whereas ApplyVm shuts the guest down first.
  const preview = previewState(name, "absent", force);
  const { method, request } = off ? { method: "VmService/DeleteVm", request: { name } } : preview;
  return html`
    <${ChangeDialog}
      kind="vm.delete"
      uuid=${uuid}
      title="Delete ${name}"
      confirm="Delete"
      danger
      typeToConfirm=${name}
      method=${method}
      request=${request}
      dryRun=${preview}
      summary=${useDeletionSummary()}
      success="Deleting ${name}"
      onDone=${() => leavePageOf(name, href("vms"))}
      onClose=${onClose}
    >
      ${!off && html`<${Checkbox} label="Power off without a shutdown" name="force" value=${force} onChange=${setForce} />`}
    <//>
  `;
}
