import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { href, navigate } from "../../app/router.js";
import {
  Button,
  Card,
  Checkbox,
  Empty,
  ErrorState,
  Loaded,
  Page,
  Segmented,
  SelectField,
  TextArea,
  TextField,
  useChange,
} from "../../components/index.js";
import { html } from "../../lib/html.js";
import { can, useIdentity } from "../../store/session.js";
import { useHostOptions, useNameTaken } from "./dialogs.js";
import { VmForm } from "./form.js";
import { ParsedField } from "./form-fields.js";
import { createRequest, parseSshKeys, sshUserData } from "./form-request.js";
import {
  bind,
  choiceField,
  GeneralSection,
  HardwareSection,
  IoLimitsSection,
  imageReferences,
  PlacementSection,
  ResourcesSection,
} from "./form-sections.js";

/** @import { Draft } from "./form-request.js" */

const FIRST_BOOT_MODES = [
  { value: "keys", label: "SSH keys" },
  { value: "user-data", label: "User-data" },
];

/** The cloud-init section, and the user-data that results from it. */
function useFirstBoot() {
  const [mode, setMode] = useState("keys");
  const [keys, setKeys] = useState(/** @type {string[]} */ ([]));
  const [text, setText] = useState("");
  const keyField = html`
    <${ParsedField}
      label="Public keys"
      name="spec.user_data"
      rows="2"
      mono
      placeholder="ssh-ed25519 AAAA… anna@laptop"
      hint="One key per line, for the image's default user."
      initial=${keys.join("\n")}
      parse=${parseSshKeys}
      invalid="Paste the content of a .pub file. Each line begins with a key type, such as ssh-ed25519."
      onChange=${setKeys}
    />
  `;
  const textField = html`
    <${TextArea}
      label="User-data"
      name="spec.user_data"
      rows="8"
      mono
      placeholder="#cloud-config"
      hint="Stored encrypted, and never shown again. The task and the command read it from the file user-data.yaml."
      value=${text}
      onChange=${setText}
    />
  `;
  const section = html`
    <${Card} title="First boot (cloud-init)">
      <div class="stack">
        <${Segmented} label="Configure the guest with" hideLabel options=${FIRST_BOOT_MODES} value=${mode} onChange=${setMode} />
        ${mode === "keys" ? keyField : textField}
      </div>
    <//>
  `;
  return mode === "keys" ? { section, keys, userData: sshUserData(keys) } : { section, keys: [], userData: text };
}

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
  const firstBoot = useFirstBoot();
  const { name = "" } = draft;
  const taken = useNameTaken(name);
  const change = useChange({
    kind: "vm.create",
    method: "VmService/ApplyVm",
    request: taken ? null : createRequest({ ...draft, user_data: firstBoot.userData }, { tenant, node, start }),
    context: { ssh_keys: firstBoot.keys },
    dryRun: true,
    success: `Creating ${name}`,
    onDone: () => navigate(href("vms", name)),
  });
  const set = (/** @type {Draft} */ changes) => setDraft((old) => ({ ...old, ...changes }));
  const props = { draft, set, isNew: true, defaults: change.dryRun.reply?.planned?.spec };
  const tenantProps = { label: "Tenant", name: "tenant", value: tenant, onChange: setTenant };
  return html`
    <${VmForm} change=${change} confirm="Create VM" cancel=${href("vms")}>
      <${GeneralSection} draft=${draft} set=${set} isNew>
        <div class="form-row">
          <${TextField} label="Name" required autofocus error=${!change.busy && taken} ...${bind({ draft, set }, "name", "")} />
          ${tenants.length === 0 && html`<${TextField} placeholder="default" ...${tenantProps} />`}
          ${tenants.length > 1 && html`<${SelectField} options=${tenants} ...${tenantProps} />`}
        </div>
        <div class="form-row">
          <${SelectField} label="Image" required options=${[{ value: "", label: "Choose an image" }, ...references]} ...${bind({ draft, set }, "image")} />
          ${choiceField({ draft, set }, "os", "Operating system")}
          ${choiceField({ draft, set }, "image_streaming", "Streaming")}
        </div>
      <//>
      <${ResourcesSection} ...${props} images=${images} />
      <${IoLimitsSection} ...${props} />
      ${firstBoot.section}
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
    return html`
      <${Card}>
        <${Empty} icon="image" title="The cluster has no images" action=${addImage}>A VM's root disk is created from an image. Add an image first.<//>
      <//>
    `;
  };
  return html`
    <${Page} title="Create a VM" crumbs=${[{ label: "Virtual machines", href: href("vms") }]}>
      <${Loaded} result=${result}>${content}<//>
    <//>
  `;
}
