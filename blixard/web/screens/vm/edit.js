import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { href, navigate } from "../../app/router.js";
import { Card, Checkbox, ErrorState, Loaded, needsRestart, Page, useChange } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useFirstBoot } from "./first-boot.js";
import { VmForm } from "./form.js";
import { updateRequest } from "./form-request.js";
import {
  HardwareSection,
  IoLimitsSection,
  NetworkSection,
  NotesSection,
  PlacementSection,
  ResourcesSection,
} from "./form-sections.js";

/** @import { Draft } from "./form-request.js" */

/**
 * Returns the request that repeats a failed change, or null. The API does not return the user-data, and a failed
 * disk move is retried automatically.
 * @param {Schema<"VmSpec">} spec
 * @param {Schema<"PendingChange">[]} pending
 */
function retryRequest(spec, pending) {
  const failed = pending.flatMap(({ state, fields }) => (state === "failed" ? fields : []));
  const values = Object.entries(spec).filter(([key]) => failed.includes(key) && key !== "user_data" && key !== "pool");
  if (values.length === 0) return null;
  return { spec: { name: spec.name, ...Object.fromEntries(values) }, update_mask: values.map(([key]) => key) };
}

/** @param {{name: string, uuid: string, spec: Schema<"VmSpec">, revision: number, tenant: string, pending: Schema<"PendingChange">[]}} props */
function EditForm({ name, uuid, spec, revision, tenant, pending }) {
  // The comparison is with the spec that the user started from, so that a change by somebody else is not undone.
  const [before] = useState(spec);
  const [draft, setDraft] = useState(/** @type {Draft} */ (spec));
  const images = useCall("VmImageService/ListVmImages", {}).data?.images ?? [];
  const [replacesUserData, setReplacesUserData] = useState(false);
  const [isFirstBootOnly, setFirstBootOnly] = useState(false);
  const firstBoot = useFirstBoot(name, draft.nics);
  // Empty fields leave the user-data as it is, because the API cannot show what they would replace.
  const userData = replacesUserData ? firstBoot.userData : "";
  const update = updateRequest(name, before, userData ? { ...draft, user_data: userData } : draft);
  const edited = update && userData && isFirstBootOnly ? { ...update, first_boot_only: true } : update;
  const request = userData === undefined ? null : (edited ?? retryRequest(before, pending));
  const change = useChange({
    kind: "vm.edit",
    method: "VmService/ApplyVm",
    request,
    uuid,
    base: { spec, revision },
    context: { before, account: userData ? firstBoot.account : undefined },
    dryRun: Boolean(request),
    summary: request
      ? !edited && "Saving tries the failed change again."
      : (replacesUserData && firstBoot.problem) ||
        "Nothing has changed yet. Only the settings that you change are saved.",
    success: (reply) => (needsRestart(reply) ? `Saved. Restart ${name} to apply the changes` : `Saved ${name}`),
    onDone: () => navigate(href("vms", name)),
  });
  const props = { draft, set: (/** @type {Draft} */ changes) => setDraft((old) => ({ ...old, ...changes })) };
  return html`
    <${VmForm} change=${change} confirm="Save" cancel=${href("vms", name)}>
      <${ResourcesSection} ...${props} />
      <${NetworkSection} ...${props} tenant=${tenant} />
      <${Card} title="First boot (cloud-init)">
        <div class="stack" aria-busy=${userData === undefined && !firstBoot.problem}>
          <${Checkbox} label="Replace the SSH keys and all other user-data" name="replace_user_data" value=${replacesUserData}
            onChange=${setReplacesUserData} hint="A guest that has booted gets the keys and the password through its guest agent, and the rest at its next first boot." />
          ${replacesUserData && firstBoot.fields}
          ${
            replacesUserData &&
            html`<${Checkbox} label="Only for the next first boot" name="first_boot_only" value=${isFirstBootOnly}
              onChange=${setFirstBootOnly} hint="A guest that has booted keeps its SSH keys and password." />`
          }
        </div>
      <//>
      <${NotesSection} ...${props} />
      <${IoLimitsSection} ...${props} />
      <${PlacementSection} ...${props} />
      <${HardwareSection} ...${props} images=${images} />
    <//>
  `;
}

/** @param {{params: {name: string}}} props */
export default function EditVm({ params: { name } }) {
  const result = useCall("VmService/GetVmStatus", { name });
  const actions = useCall("VmService/ListAllowedActions", { name });
  const crumbs = [
    { label: "Virtual machines", href: href("vms") },
    { label: name, href: href("vms", name) },
  ];
  /** @param {ReplyOf<"VmService/GetVmStatus">} reply */
  const form = ({ vm }) =>
    vm &&
    html`<${EditForm} key=${vm.uuid} name=${name} uuid=${vm.uuid} spec=${vm.spec} revision=${vm.revision} tenant=${vm.tenant} pending=${vm.status.pending_changes} />`;
  /** @param {ReplyOf<"VmService/ListAllowedActions">} reply */
  const content = ({ allowed }) =>
    allowed.includes("VmService/UpdateVm")
      ? html`<${Loaded} result=${result}>${form}<//>`
      : html`<${Card}><${ErrorState} error=${{ code: "permission_denied", message: `You may not change ${name}.` }} /><//>`;
  return html`<${Page} title="Edit ${name}" crumbs=${crumbs}><${Loaded} result=${actions}>${content}<//><//>`;
}
