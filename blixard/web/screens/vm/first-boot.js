// The cloud-init section of the forms that create and edit a VM.
import { useEffect, useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { TYPING_PAUSE_MS } from "../../components/change/use-change.js";
import { Card, errorText, FieldErrors, Notice, Segmented, TextArea, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { ParsedField } from "./form-fields.js";
import { parseList, parseSshKeys } from "./form-request.js";

/**
 * Lets the node generate the user-data, so that the equivalent task and command produce the same bytes.
 * @param {RequestOf<"VmService/BuildUserData"> | null} request
 */
function useGeneratedUserData(request) {
  const key = JSON.stringify(request);
  const [settledKey, setSettledKey] = useState(key);
  useEffect(() => {
    const timer = setTimeout(() => setSettledKey(key), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [key]);
  const { data, error } = useCall("VmService/BuildUserData", key === settledKey ? request : null);
  return { userData: request ? data?.user_data : "", error };
}

/**
 * Returns the section, its bare fields, the user-data, and the account for the equivalents. The user-data is undefined while it is
 * being generated, and if the input is invalid.
 * @param {string} name The VM's name.
 * @param {{network?: string}[]} [nics]
 */
export function useFirstBoot(name, nics) {
  const [mode, setMode] = useState("account");
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [keys, setKeys] = useState(/** @type {string[]} */ ([]));
  const [packages, setPackages] = useState(/** @type {string[]} */ ([]));
  // Until it is edited, the text is the account's user-data, so that choosing the other tab drops no key.
  const [text, setText] = useState(/** @type {string | null} */ (null));
  const values = { user, password, ssh_keys: keys.join("\n") };
  const hasAccount = text === null && (Object.values(values).some(Boolean) || packages.length > 0);
  const { userData, error } = useGeneratedUserData(hasAccount ? { salt_source: name, ...values, packages } : null);
  const accountFields = html`
    <${FieldErrors.Provider} value=${error}>
      <div class="form-row">
        <${TextField} label="User" name="user" placeholder="The image's default user" value=${user} onChange=${setUser} />
        <${TextField}
          label="Password"
          name="password"
          type="password"
          autocomplete="new-password"
          hint="For the console. Only its hash is stored."
          value=${password}
          onChange=${setPassword}
        />
      </div>
      <${ParsedField}
        label="Public keys"
        name="ssh_keys"
        rows="2"
        mono
        placeholder="ssh-ed25519 AAAA… anna@laptop"
        hint="One SSH key per line."
        initial=${values.ssh_keys}
        parse=${parseSshKeys}
        invalid="Paste the content of a .pub file. Each line begins with a key type, such as ssh-ed25519."
        onChange=${setKeys}
      />
      ${
        keys.length > 0 &&
        !nics?.some(({ network }) => network !== "user") &&
        html`<${Notice} tone="warn" title="SSH cannot reach this VM">The network “user” is outbound only. Choose “nat” or a bridge.<//>`
      }
      <${ParsedField}
        label="Packages"
        name="packages"
        placeholder="qemu-guest-agent"
        hint="Separate the names with commas. The guest agent reports addresses and quiesces backups."
        initial=${packages.join(", ")}
        parse=${parseList}
        onChange=${setPackages}
      />
    <//>
  `;
  const textField = html`
    <${TextArea}
      label="User-data"
      name="spec.user_data"
      rows="8"
      mono
      placeholder="#cloud-config"
      hint="Stored encrypted, and never shown again. The task and the command read it from the file user-data.yaml."
      value=${text ?? userData ?? ""}
      onChange=${setText}
    />
  `;
  const modes = [
    { value: "account", label: "User account", disabled: Boolean(text) },
    { value: "user-data", label: "User-data" },
  ];
  /** @param {string} next */
  const choose = (next) => {
    setMode(next);
    setText(null);
  };
  const fields = html`
    <${Segmented} label="Configure the guest with" hideLabel options=${modes} value=${mode} onChange=${choose}
      hint=${text && "To return to the account's fields, clear the text."} />
    ${mode === "account" ? accountFields : textField}
  `;
  /** @param {Children} settings The fields that are not part of the user-data. */
  const section = (settings) => html`
    <${Card} title="First boot (cloud-init)">
      <div class="stack" aria-busy=${userData === undefined && !error}>
        ${fields}
        ${settings}
      </div>
    <//>
  `;
  return {
    section,
    fields,
    problem: error && html`<${Notice} tone="danger" title="This change would fail">${errorText(error)}<//>`,
    userData: text ?? userData,
    account: hasAccount ? { user, ssh_keys: keys, packages, hasPassword: Boolean(password) } : undefined,
  };
}
