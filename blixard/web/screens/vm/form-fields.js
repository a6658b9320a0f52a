// The fields of the VM form that are more than one plain input.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import {
  AmountInput,
  Button,
  Checkbox,
  Checklist,
  Field,
  IconButton,
  SelectField,
  TextArea,
  TextField,
} from "../../components/index.js";
import { mib } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { parseSize } from "../../lib/parse.js";
import { DiskOptions } from "./disk-options.js";
import { formatForwards, parseForwards, parseList } from "./form-request.js";

/**
 * A size in MiB, entered as a number with a typed or a selected unit. An empty field has the value undefined.
 * @param {{label: string, name: string, hint?: string, placeholder?: string, defaultMib?: number, value?: number, onChange: (mib?: number) => void}} props
 */
export function SizeField({ label, name, hint, placeholder, defaultMib, value, onChange }) {
  const [factor, setFactor] = useState(value && value % 1024 ? 1 : 1024);
  const [text, setText] = useState(value ? String(value / factor) : "");
  /** @type {(text: string, factor: number) => void} */
  const change = (nextText, nextFactor) => {
    setText(nextText);
    setFactor(nextFactor);
    onChange(parseSize(nextText, nextFactor).value ?? undefined);
  };
  const { error } = parseSize(text, factor);
  /** @param {object} control */
  const inputs = (control) => html`
    <div class="vm-size">
      <${AmountInput}
        placeholder=${defaultMib ? mib(defaultMib) : placeholder}
        value=${text}
        problem=${error}
        onText=${(/** @type {string} */ next) => change(next, factor)}
        ...${control}
      />
      <${SelectField}
        label="Unit of ${label}"
        hideLabel
        disabled=${/[a-z]/i.test(text)}
        options=${[{ value: "1", label: "MiB" }, { value: "1024", label: "GiB" }]}
        value=${String(factor)}
        onChange=${(/** @type {string} */ unit) => change(text, Number(unit))}
      />
    </div>
  `;
  return html`<${Field} label=${label} name=${name} hint=${hint} error=${error}>${inputs}<//>`;
}

/**
 * A field whose text is parsed into a value. The text stays as it was typed. Text that `parse` rejects with null is
 * reported below the field, and keeps the browser from submitting the form.
 * @template T
 * @param {{initial: string, parse: (text: string) => T | null, invalid?: string, rows?: number, onChange: (value: T) => void} & Record<string, unknown>} props
 */
export function ParsedField({ initial, parse, invalid = "", onChange, ...props }) {
  const [text, setText] = useState(initial);
  const wrapper = useRef(/** @type {HTMLElement | null} */ (null));
  const error = parse(text) === null ? invalid : "";
  useLayoutEffect(() => {
    /** @type {HTMLInputElement | null | undefined} */ (wrapper.current?.querySelector(".input"))?.setCustomValidity(
      error,
    );
  }, [error]);
  const change = (/** @type {string} */ next) => {
    setText(next);
    const value = parse(next);
    if (value !== null) onChange(value);
  };
  return html`<div ref=${wrapper}><${props.rows ? TextArea : TextField} ...${props} error=${error} value=${text} onChange=${change} /></div>`;
}

/**
 * Rows that can be added and removed. A row keeps its key, so that its fields keep their text when another row goes.
 * @template Item
 * @param {object} props
 * @param {string} props.noun
 * @param {Item[]} props.items
 * @param {Item} props.blank
 * @param {boolean} [props.keepOne]
 * @param {(items: Item[]) => void} props.onChange
 * @param {(item: Item, index: number, change: (item: Item) => void) => Children} props.children
 */
export function Rows({ noun, items, blank, keepOne, onChange, children }) {
  const keys = useRef(items.map((_, index) => index));
  const add = () => {
    keys.current = [...keys.current, Math.max(-1, ...keys.current) + 1];
    onChange([...items, blank]);
  };
  const remove = (/** @type {number} */ index) => {
    keys.current = keys.current.toSpliced(index, 1);
    onChange(items.toSpliced(index, 1));
  };
  const rows = items.map(
    (item, index) => html`
      <div key=${keys.current[index]} class="vm-row" role="group" aria-label="${noun} ${index + 1}">
        <div class="form-row grow">${children(item, index, (next) => onChange(items.with(index, next)))}</div>
        ${(!keepOne || items.length > 1) && html`<${IconButton} icon="close" label="Remove ${noun} ${index + 1}" onClick=${() => remove(index)} />`}
      </div>
    `,
  );
  return html`${rows}<div><${Button} small icon="plus" onClick=${add}>Add ${noun}<//></div>`;
}

const STATIC_FIELDS = /** @type {const} */ ([
  { field: "static_addresses", label: "Static addresses", placeholder: "DHCP", hint: "Such as 192.0.2.21/24" },
  { field: "gateways", label: "Gateways" },
]);

/** @param {{nics: Schema<"NicSpec">[], networks: string[], keepOne: boolean, onChange: (nics: Schema<"NicSpec">[]) => void}} props */
export function NicRows({ nics, networks, keepOne, onChange }) {
  const clusterNetworks = useCall("NetworkService/ListNetworks", {}).data?.networks ?? [];
  const assignsAddresses = (/** @type {Schema<"NicSpec">} */ { network }) =>
    network === "nat" || clusterNetworks.some(({ spec }) => spec.name === network && spec.subnet);
  /** @type {(nic: Schema<"NicSpec">, index: number, change: (nic: Schema<"NicSpec">) => void) => Children} */
  const fields = (nic, index, change) => html`
    <${SelectField}
      label="Network"
      name="spec.nics[${index}].network"
      hint=${nic.mac}
      options=${[...new Set([...networks, nic.network])]}
      value=${nic.network}
      onChange=${(/** @type {string} */ network) => change({ network, mac: nic.mac })}
    />
    ${
      nic.network !== "user" &&
      !assignsAddresses(nic) &&
      STATIC_FIELDS.map(
        ({ field, ...texts }) => html`
          <${ParsedField}
            key="${nic.network} ${field}"
            ...${texts}
            name="spec.nics[${index}].${field}"
            initial=${nic[field]?.join(", ") ?? ""}
            parse=${parseList}
            onChange=${(/** @type {string[]} */ values) => change({ ...nic, [field]: values })}
          />
        `,
      )
    }
    ${
      assignsAddresses(nic) &&
      html`
        <${TextField}
          label="IPv4 address"
          name="spec.nics[${index}].address"
          placeholder="Automatic"
          value=${nic.address ?? ""}
          onChange=${(/** @type {string} */ address) => change({ ...nic, address })}
        />
      `
    }
    ${
      (nic.network === "nat" || clusterNetworks.some(({ spec }) => spec.name === nic.network && spec.gateway)) &&
      html`
        <${ParsedField}
          label="Forwarded ports"
          name="spec.nics[${index}].forwards"
          placeholder="2222:22, 8080:80"
          initial=${formatForwards(nic.forwards)}
          parse=${parseForwards}
          invalid="Write HOST_PORT:GUEST_PORT, such as 2222:22."
          onChange=${(/** @type {Schema<"Forward">[]} */ forwards) => change({ ...nic, forwards })}
        />
      `
    }
  `;
  return html`<${Rows} noun="interface" keepOne=${keepOne} items=${nics} blank=${{ network: "user" }} onChange=${onChange}>${fields}<//>`;
}

const VOLUME_BUSES = [
  { value: "", label: "As root disk" },
  { value: "virtio", label: "virtio" },
  { value: "sata", label: "SATA" },
  { value: "scsi", label: "SCSI" },
];

/** @param {{disks: Schema<"DiskSpec">[], volumes: Schema<"Volume">[], onChange: (disks: Schema<"DiskSpec">[]) => void}} props */
export function VolumeRows({ disks, volumes, onChange }) {
  /**
   * The size of the former volume must not grow another volume, or create a mistyped one.
   * @param {Schema<"DiskSpec">} disk
   */
  const sizeAfterRename = ({ volume, size_mib }) =>
    volumes.some((former) => former.name === volume && former.attached_to) ? 0 : size_mib;
  /** @type {(disk: Schema<"DiskSpec">, index: number, change: (disk: Schema<"DiskSpec">) => void) => Children} */
  const fields = (disk, index, change) => html`
    <${TextField}
      label="Volume"
      name="spec.disks[${index}].volume"
      required
      suggestions=${volumes.filter((volume) => !volume.attached_to).map((volume) => volume.name)}
      value=${disk.volume}
      onChange=${(/** @type {string} */ volume) => change({ ...disk, volume, size_mib: sizeAfterRename(disk) })}
    />
    <${SizeField}
      key=${disk.volume}
      label="Size"
      name="spec.disks[${index}].size_mib"
      placeholder="Unchanged"
      value=${disk.size_mib}
      onChange=${(size_mib = 0) => change({ ...disk, size_mib })}
    />
    <${SelectField}
      label="Bus"
      name="spec.disks[${index}].bus"
      options=${VOLUME_BUSES}
      value=${disk.bus ?? ""}
      onChange=${(/** @type {Schema<"DiskSpec">["bus"] | ""} */ bus) => change({ ...disk, bus: bus || undefined })}
    />
    <div class="vm-row-checkbox">
      <${Checkbox}
        label="Read-only"
        name="spec.disks[${index}].read_only"
        value=${Boolean(disk.read_only)}
        onChange=${(/** @type {boolean} */ read_only) => change({ ...disk, read_only })}
      />
    </div>
    <${DiskOptions} disk=${disk} name="spec.disks[${index}]" onChange=${change} />
  `;
  return html`<${Rows} noun="volume" items=${disks} blank=${{ volume: "" }} onChange=${onChange}>${fields}<//>`;
}

/** @param {{tenant: string, name: string, value: string[], onChange: (groups: string[]) => void}} props */
export function SecurityGroupsField({ tenant, ...props }) {
  const groups = useCall("SecurityGroupService/ListSecurityGroups", {}).data?.groups ?? [];
  return html`
    <${Checklist}
      label="Security groups"
      hint="A VM without groups is not filtered. Not available on “user”."
      options=${groups.filter((group) => group.tenant === tenant).map(({ spec }) => spec.name)}
      empty="The tenant ${tenant} has no security groups."
      ...${props}
    />
  `;
}
