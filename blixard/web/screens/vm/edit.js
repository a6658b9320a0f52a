import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { href, navigate } from "../../app/router.js";
import { Loaded, Page, useChange } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { VmForm } from "./form.js";
import { updateRequest } from "./form-request.js";
import {
  GeneralSection,
  HardwareSection,
  IoLimitsSection,
  PlacementSection,
  ResourcesSection,
} from "./form-sections.js";

/** @import { Draft } from "./form-request.js" */

/** @param {{name: string, spec: Schema<"VmSpec">, revision: number}} props */
function EditForm({ name, spec, revision }) {
  // The comparison is with the spec that the user started from, so that a change by somebody else is not undone.
  const [before] = useState(spec);
  const [draft, setDraft] = useState(/** @type {Draft} */ (spec));
  const images = useCall("VmImageService/ListVmImages", {}).data?.images ?? [];
  const request = updateRequest(name, before, draft);
  const change = useChange({
    kind: "vm.edit",
    method: "VmService/ApplyVm",
    request,
    base: { spec, revision },
    context: { before },
    dryRun: Boolean(request),
    summary: !request && "Nothing has changed yet. Only the settings that you change are saved.",
    success: (reply) => (reply.reboot_required ? `Saved. Restart ${name} to apply the changes` : `Saved ${name}`),
    onDone: () => navigate(href("vms", name)),
  });
  const props = { draft, set: (/** @type {Draft} */ changes) => setDraft((old) => ({ ...old, ...changes })) };
  return html`
    <${VmForm} change=${change} confirm="Save" cancel=${href("vms", name)}>
      <${GeneralSection} ...${props} />
      <${ResourcesSection} ...${props} images=${images} />
      <${IoLimitsSection} ...${props} />
      <${PlacementSection} ...${props} />
      <${HardwareSection} ...${props} />
    <//>
  `;
}

/** @param {{params: {name: string}}} props */
export default function EditVm({ params: { name } }) {
  const result = useCall("VmService/GetVmStatus", { name });
  const crumbs = [
    { label: "Virtual machines", href: href("vms") },
    { label: name, href: href("vms", name) },
  ];
  /** @param {ReplyOf<"VmService/GetVmStatus">} reply */
  const form = ({ vm }) =>
    vm && html`<${EditForm} key=${vm.uuid} name=${name} spec=${vm.spec} revision=${vm.revision} />`;
  return html`<${Page} title="Edit ${name}" crumbs=${crumbs}><${Loaded} result=${result}>${form}<//><//>`;
}
