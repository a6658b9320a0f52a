import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { href, navigate } from "../../app/router.js";
import {
  Button,
  Card,
  Checkbox,
  ErrorState,
  Loaded,
  Page,
  SelectField,
  TextField,
  useChange,
} from "../../components/index.js";
import { html } from "../../lib/html.js";
import { can, useIdentity } from "../../store/session.js";
import { TenantField } from "../access/tenant-field.js";
import { NoImages } from "../images/no-images.js";
import { useHostOptions, useNameTaken } from "./dialogs.js";
import { useFirstBoot } from "./first-boot.js";
import { VmForm } from "./form.js";
import { createRequest } from "./form-request.js";
import {
  bind,
  choiceField,
  GeneralSection,
  HardwareSection,
  IoLimitsSection,
  imageReferences,
  PlacementSection,
  plainRows,
  ResourcesSection,
} from "./form-sections.js";

/** @import { Draft } from "./form-request.js" */

/** @param {{images: Schema<"Image">[], image?: string}} props */
function CreateForm({ images, image }) {
  const references = imageReferences(images);
  const tenants = useIdentity()?.tenants ?? [];
  const [draft, setDraft] = useState(
    /** @type {Draft} */ ({ image: image ?? (references.length === 1 ? references[0] : "") }),
  );
  const [tenant, setTenant] = useState(tenants.length > 1 ? tenants[0] : "");
  const [node, setNode] = useState("");
  const [start, setStart] = useState(true);
  const hosts = useHostOptions("The best host");
  const { name = "" } = draft;
  const firstBoot = useFirstBoot(name);
  const taken = useNameTaken(name);
  const change = useChange({
    kind: "vm.create",
    method: "VmService/ApplyVm",
    request:
      taken || firstBoot.userData === undefined
        ? null
        : createRequest({ ...draft, user_data: firstBoot.userData }, { tenant, node, start }),
    context: { account: firstBoot.account },
    summary: firstBoot.problem,
    dryRun: true,
    success: `Creating ${name}`,
    onDone: () => navigate(href("vms", name)),
  });
  const set = (/** @type {Draft} */ changes) => setDraft((old) => ({ ...old, ...changes }));
  const props = { draft, set, isNew: true, defaults: change.dryRun.reply?.planned?.spec };
  return html`
    <${VmForm} change=${change} confirm="Create VM" cancel=${href("vms")}>
      <${GeneralSection} draft=${draft} set=${set} isNew>
        <div class="form-row">
          <${TextField} label="Name" required autofocus error=${!change.busy && taken} ...${bind({ draft, set }, "name", "")} />
          <${TenantField} value=${tenant} onChange=${setTenant} />
        </div>
        <div class="form-row">
          <${SelectField} label="Image" required options=${[{ value: "", label: "Choose an image" }, ...references]} ...${bind({ draft, set }, "image")} />
          ${choiceField({ draft, set }, "os", "Operating system")}
          ${choiceField({ draft, set }, "image_streaming", "Streaming")}
        </div>
      <//>
      <${ResourcesSection} ...${props} images=${images} tenant=${tenant || tenants[0] || "default"} />
      <${IoLimitsSection} ...${props} />
      ${firstBoot.section(plainRows(props, "first_boot"))}
      <${PlacementSection} ...${props}>
        ${hosts.length > 1 && html`<${SelectField} label="Host" name="on_node" options=${hosts} value=${node} onChange=${setNode} />`}
      <//>
      <${HardwareSection} ...${props}>
        <${Checkbox} label="Start the VM after creating it" name="state" value=${start} onChange=${setStart} />
      <//>
    <//>
  `;
}

/** @param {{query: {image?: string}}} props */
export default function CreateVm({ query }) {
  const result = useCall("VmImageService/ListVmImages", {});
  const addImage = html`<${Button} kind="primary" href=${href("images")}>Go to images<//>`;
  /** @param {ReplyOf<"VmImageService/ListVmImages">} reply */
  const content = ({ images }) => {
    if (!can("VmService/CreateVm")) {
      return html`<${Card}><${ErrorState} error=${{ code: "permission_denied", message: "Your role cannot create VMs." }} /><//>`;
    }
    if (images.length > 0) return html`<${CreateForm} images=${images} image=${query.image} />`;
    return html`<${Card}><${NoImages} action=${addImage} /><//>`;
  };
  return html`
    <${Page} title="Create a VM" crumbs=${[{ label: "Virtual machines", href: href("vms") }]}>
      <${Loaded} result=${result}>${content}<//>
    <//>
  `;
}
