import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { VM_FIELDS } from "../../api/vm-fields.js";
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
import { DiscField } from "./boot-fields.js";
import { useHostOptions } from "./dialogs.js";
import { useFirstBoot } from "./first-boot.js";
import { VmForm } from "./form.js";
import { SizeField } from "./form-fields.js";
import { createRequest } from "./form-request.js";
import {
  bind,
  choiceField,
  HardwareSection,
  IoLimitsSection,
  imageReferences,
  NetworkSection,
  NotesSection,
  PlacementSection,
  plainRows,
  ResourcesSection,
} from "./form-sections.js";

/** @import { Draft } from "./form-request.js" */

// The minimum for Windows 11. A disk occupies only the space that the guest has written.
const INSTALLATION_DISK_MIB = 64 * 1024;

/** @typedef {{draft: Draft, set: (changes: Draft) => void, images: Schema<"Image">[], owner: string}} SourceProps */

/**
 * Returns the sizes for empty fields. The dry run also has them, but begins only when the VM has a name.
 * @param {Draft} draft
 * @param {Schema<"Image">[]} images
 */
function defaultSizes(draft, images) {
  const image = images[imageReferences(images).indexOf(draft.image ?? "")];
  const disk_mib = image && Math.ceil(image.virtual_size_bytes / 2 ** 20);
  // Windows has larger defaults, which only the dry run reports.
  if (draft.os?.startsWith("windows")) return { disk_mib };
  const minimum = Number(image?.metadata["blixard.min-memory-mib"]) || 0;
  const memory_mib = Math.max(Number(VM_FIELDS.memory_mib.default), minimum);
  return { vcpus: VM_FIELDS.vcpus.default, memory_mib, disk_mib };
}

/** @param {SourceProps} props */
function ImageFields({ draft, set, images, owner }) {
  const disks = images.filter(({ is_iso }) => !is_iso);
  const references = imageReferences(disks, owner);
  return html`
    <div class="form-row">
      <${SelectField} label="Image" required options=${[{ value: "", label: "Choose an image" }, ...references]} ...${bind({ draft, set }, "image")} />
      ${choiceField({ draft, set }, "os", "Operating system")}
    </div>
  `;
}

/** @param {SourceProps} props */
function InstallationFields({ images, ...props }) {
  const bootsFromNetwork = props.draft.boot_order?.includes("network");
  return html`
    <div class="form-row">
      <${DiscField}
        label="Installation disc"
        required=${!bootsFromNetwork}
        emptyLabel=${bootsFromNetwork ? "None (network boot)" : "Choose an ISO file"}
        hint="Upload ISO files on the Images page."
        images=${images}
        ...${bind(props, "cdrom", "")}
      />
      <${DiscField} label="Drivers disc" hint="For example, virtio-win for Windows." images=${images} ...${bind(props, "drivers", "")} />
    </div>
    <div class="form-row">
      ${choiceField(props, "os", "Operating system")}
      <${SizeField} label="Root disk" placeholder="Required" hint="The disk starts empty." ...${bind(props, "disk_mib")} />
    </div>
  `;
}

/** @param {{images: Schema<"Image">[], image?: string, installs: boolean}} props */
function CreateForm({ images, image, installs }) {
  const references = imageReferences(images.filter(({ is_iso }) => is_iso === installs));
  const source = image ?? (references.length === 1 ? references[0] : "");
  const tenants = useIdentity()?.tenants ?? [];
  const [draft, setDraft] = useState(
    /** @type {Draft} */ (installs ? { cdrom: source, disk_mib: INSTALLATION_DISK_MIB } : { image: source }),
  );
  const [tenant, setTenant] = useState(tenants.length > 1 ? tenants[0] : "");
  const [node, setNode] = useState("");
  const [start, setStart] = useState(true);
  const hosts = useHostOptions("The best host");
  const { name = "" } = draft;
  const firstBoot = useFirstBoot(name, draft.nics);
  const change = useChange({
    kind: "vm.create",
    method: "VmService/ApplyVm",
    request:
      firstBoot.userData === undefined
        ? null
        : createRequest({ ...draft, user_data: firstBoot.userData }, { tenant, node, start }),
    context: { account: firstBoot.account },
    summary: firstBoot.problem,
    dryRun: true,
    success: `Creating ${name}`,
    onDone: () => navigate(href("vms", name)),
  });
  const set = (/** @type {Draft} */ changes) => setDraft((old) => ({ ...old, ...changes }));
  const defaults = change.dryRun.reply?.planned?.spec ?? defaultSizes(draft, images);
  const props = { draft, set, isNew: true, installs, defaults };
  return html`
    <${VmForm} change=${change} confirm="Create VM" cancel=${href("vms")}>
      <${Card} title="General">
        <div class="stack">
          <div class="form-row">
            <${TextField} label="Name" required autofocus ...${bind({ draft, set }, "name", "")} />
            <${TenantField} value=${tenant} onChange=${setTenant} />
          </div>
          <${installs ? InstallationFields : ImageFields} draft=${draft} set=${set} images=${images} owner=${tenant || tenants[0] || "default"} />
        </div>
      <//>
      <${ResourcesSection} ...${props} />
      <${NetworkSection} ...${props} tenant=${tenant || tenants[0] || "default"} />
      ${firstBoot.section(plainRows(props, "first_boot"))}
      <${NotesSection} ...${props} />
      <${IoLimitsSection} ...${props} />
      <${PlacementSection} ...${props}>
        ${hosts.length > 1 && html`<${SelectField} label="Host" name="on_node" options=${hosts} value=${node} onChange=${setNode} />`}
      <//>
      <${HardwareSection} ...${props} images=${images}>
        ${!installs && choiceField({ draft, set }, "image_streaming", "Streaming")}
        <${Checkbox} label="Start the VM after creating it" name="state" value=${start} onChange=${setStart} />
      <//>
    <//>
  `;
}

/** @param {{query: {image?: string, source?: string}}} props */
export default function CreateVm({ query }) {
  const result = useCall("VmImageService/ListVmImages", {});
  const installs = query.source === "iso";
  const otherSource = installs
    ? html`<${Button} href=${href("create-vm")}>Use a disk image<//>`
    : html`<${Button} href=${href("create-vm", { source: "iso" })}>Install from ISO<//>`;
  const addImage = html`<${Button} kind="primary" href=${href("images")}>Go to images<//>`;
  /** @param {ReplyOf<"VmImageService/ListVmImages">} reply */
  const content = ({ images }) => {
    if (!can("VmService/CreateVm")) {
      return html`<${Card}><${ErrorState} error=${{ code: "permission_denied", message: "Your role cannot create VMs." }} /><//>`;
    }
    if (installs || images.length > 0) {
      return html`<${CreateForm} key=${String(installs)} images=${images} image=${query.image} installs=${installs} />`;
    }
    return html`<${Card}><${NoImages} action=${addImage} /><//>`;
  };
  return html`
    <${Page} title=${installs ? "Install a VM from an ISO file" : "Create a VM"} actions=${otherSource} crumbs=${[{ label: "Virtual machines", href: href("vms") }]}>
      <${Loaded} result=${result}>${content}<//>
    <//>
  `;
}
