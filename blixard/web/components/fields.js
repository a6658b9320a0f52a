// Form fields. A field's `name` is the dotted path of its request field, so that the API's error appears below it.
import { createContext } from "preact";
import { useContext, useId, useState } from "preact/hooks";
import { classes, html } from "../lib/html.js";
import { parseNumber, parseSize } from "../lib/parse.js";
import { errorText, MessageLines } from "./feedback.js";
import { Icon } from "./icons.js";

/** @import { ApiError } from "../api/errors.js" */

/**
 * @template T
 * @typedef {object} FieldProps
 * @property {string} label
 * @property {T} value
 * @property {(value: T) => void} onChange
 * @property {string} [name]
 * @property {Children} [hint]
 * @property {string} [error] an error found by the form itself
 * @property {boolean} [hideLabel] shows the label only to screen readers
 */
/** @typedef {Record<string, unknown>} Attributes other properties become attributes of the control */
/** @typedef {{currentTarget: HTMLInputElement}} InputEvent */
/** @typedef {string | {value: string, label: string, disabled?: boolean}} Option */

/** The error of the form's last call. ChangeDialog provides it. */
export const FieldErrors = createContext(/** @type {ApiError | null | undefined} */ (undefined));

/**
 * The errors that a field has shown, which the form then need not repeat.
 * @type {WeakSet<ApiError>}
 */
export const errorsShownAtFields = new WeakSet();

/**
 * Returns the attributes that connect a control to its hint or error, and the element with that text.
 * @param {{name?: string, hint?: Children, error?: string}} props
 */
function useDescription({ name, hint, error }) {
  const id = useId();
  const apiError = useContext(FieldErrors);
  // The API reports a limit on the number of resources at the name, but another name would not help.
  const field = apiError?.code === "resource_exhausted" && apiError.field.endsWith("name") ? "" : apiError?.field;
  const matches = apiError && name && [".", "["].some((next) => `${field}.`.startsWith(name + next));
  if (matches) errorsShownAtFields.add(apiError);
  const message = error || (matches && errorText(apiError));
  const description = message
    ? html`<p class="field-error" id="${id}-note" role="alert"><${MessageLines} text=${message} /></p>`
    : hint && html`<p class="field-hint" id="${id}-note">${hint}</p>`;
  const control = {
    id,
    name,
    "aria-invalid": message ? "true" : undefined,
    "aria-describedby": description ? `${id}-note` : undefined,
  };
  return { control, description };
}

/**
 * A label, a control, and a hint or error. The child is a function that receives the attributes for the control.
 * @param {Omit<FieldProps<never>, "value" | "onChange"> & {children: (control: object) => Children}} props
 */
export function Field({ label, hideLabel, children, ...props }) {
  const { control, description } = useDescription(props);
  return html`
    <div class="field">
      <label class=${hideLabel ? "visually-hidden" : "field-label"} for=${control.id}>${label}</label>
      ${children(control)}${description}
    </div>
  `;
}

/**
 * Splits a field's properties into those of `Field` and those of the control.
 * @template T
 * @param {FieldProps<T> & Attributes} props
 * @param {(attributes: Attributes) => Children} renderControl
 */
function labelled({ label, hideLabel, name, hint, error, onChange, ...attributes }, renderControl) {
  const render = (/** @type {object} */ control) => renderControl({ ...control, ...attributes });
  return html`<${Field} ...${{ label, hideLabel, name, hint, error }}>${render}<//>`;
}

/** Most values are names and paths, which must not be corrected or completed. */
const VERBATIM = { autocomplete: "off", autocapitalize: "off", spellcheck: false };

/**
 * One line of text. The value has no surrounding spaces, except in a password, but the text stays as it was typed.
 * @param {FieldProps<string> & {mono?: boolean, suggestions?: string[]} & Attributes} props
 */
export function TextField({ mono, suggestions, ...props }) {
  const list = useId();
  const [typed, setTyped] = useState("");
  /** @param {InputEvent} event */
  const onInput = ({ currentTarget: { value } }) => {
    setTyped(value);
    props.onChange(props.type === "password" ? value : value.trim());
  };
  return labelled(
    props,
    (attributes) => html`
      <input
        type="text"
        dir="auto"
        class=${classes("input", mono && "mono")}
        list=${suggestions && list}
        onInput=${onInput}
        ...${VERBATIM}
        ...${attributes}
        value=${typed.trim() === props.value ? typed : props.value}
      />
      ${suggestions && html`<datalist id=${list}>${suggestions.map((value) => html`<option value=${value} />`)}</datalist>`}
    `,
  );
}

/**
 * The control for a number or a size. A `problem` keeps the browser from submitting the form. The control is not of
 * the type "number", because browsers drop the characters that this type does not allow, so that 4,5G becomes 45.
 * @param {{problem?: string, onText: (text: string) => void} & Attributes} props
 */
export function AmountInput({ problem = "", onText, ...attributes }) {
  const validate = (/** @type {HTMLInputElement | null} */ input) => input?.setCustomValidity(problem);
  const onInput = (/** @type {InputEvent} */ event) => onText(event.currentTarget.value);
  return html`<input type="text" class="input" ref=${validate} onInput=${onInput} ...${VERBATIM} ...${attributes} />`;
}

/**
 * An empty field has the value null. `step="any"` allows fractions. A field in GiB also accepts a size with a unit.
 * @param {FieldProps<number | null> & {unit?: string, min?: number | string, step?: number | "any"} & Attributes} props
 */
export function NumberField({ unit, min = 0, step, ...props }) {
  const [typed, setTyped] = useState(String(props.value ?? ""));
  /** @param {string} text */
  const parse = (text) => {
    if (unit !== "GiB") return parseNumber(text, { min: Number(min), fractions: step === "any" });
    const size = parseSize(text, 1024);
    return size.value ? { value: size.value / 1024, error: undefined } : size;
  };
  /** @param {string} text */
  const onText = (text) => {
    setTyped(text);
    const { value } = parse(text);
    if (value !== undefined) props.onChange(value);
  };
  const { value, error } = parse(typed);
  // Forms store an empty field as 0, or 0 as an empty field. Any other difference means that the form set a new value.
  const text = error || (value || 0) === (props.value || 0) ? typed : String(props.value ?? "");
  return labelled(
    { ...props, error: error || props.error },
    (attributes) => html`
      <div class="with-unit">
        <${AmountInput} inputmode=${step === "any" ? "text" : "numeric"} ...${attributes} value=${text} problem=${error} onText=${onText} />
        ${unit && html`<span class="muted nowrap">${unit}</span>`}
      </div>
    `,
  );
}

/** @param {FieldProps<string> & {mono?: boolean} & Attributes} props */
export function TextArea({ mono, ...props }) {
  const onInput = (/** @type {InputEvent} */ event) => props.onChange(event.currentTarget.value);
  return labelled(
    props,
    (attributes) => html`
      <textarea dir="auto" class=${classes("input", mono && "mono")} rows="4" onInput=${onInput} ...${VERBATIM} ...${attributes} />
    `,
  );
}

/** @param {Option[]} options */
function normalized(options) {
  return options.map((option) => (typeof option === "string" ? { value: option, label: option } : option));
}

/** @param {FieldProps<string> & {options: Option[]} & Attributes} props */
export function SelectField({ options, ...props }) {
  const onChange = (/** @type {InputEvent} */ event) => props.onChange(event.currentTarget.value);
  return labelled(
    props,
    (attributes) => html`
      <div class="select">
        <select class="input" onChange=${onChange} ...${attributes}>
          ${normalized(options).map(({ label, ...option }) => html`<option key=${option.value} ...${option}>${label}</option>`)}
        </select>
        <${Icon} name="chevron-down" />
      </div>
    `,
  );
}

/** @param {FieldProps<boolean> & Attributes} props */
export function Checkbox({ label, value, onChange, name, hint, error, ...attributes }) {
  const { control, description } = useDescription({ name, hint, error });
  const onToggle = (/** @type {InputEvent} */ event) => onChange(event.currentTarget.checked);
  return html`
    <div class="field">
      <label class="checkbox">
        <input type="checkbox" checked=${value} onChange=${onToggle} ...${control} ...${attributes} />${label}
      </label>
      ${description}
    </div>
  `;
}

/**
 * A choice of any number of names. A selected name is shown even if it is not an option, so that it can be removed.
 * @param {FieldProps<string[]> & {options: string[], empty?: Children}} props
 */
export function Checklist({ label, value, onChange, options, empty, ...props }) {
  const { control, description } = useDescription(props);
  const boxes = [...new Set([...options, ...value])].map((name) => {
    const checked = value.includes(name);
    const toggle = () => onChange(checked ? value.filter((other) => other !== name) : [...value, name]);
    return html`
      <label key=${name} class="checkbox">
        <input type="checkbox" name=${props.name} value=${name} checked=${checked} onChange=${toggle} />${name}
      </label>
    `;
  });
  return html`
    <fieldset class="field" aria-describedby=${control["aria-describedby"]}>
      <legend class="field-label">${label}</legend>
      ${boxes.length > 0 ? html`<div class="checklist">${boxes}</div>` : html`<p class="muted">${empty}</p>`}
      ${description}
    </fieldset>
  `;
}

/**
 * A choice between a few options that are all visible.
 * @param {FieldProps<string> & {options: Option[], disabled?: boolean}} props
 */
export function Segmented({ label, hideLabel, value, onChange, options, disabled, ...props }) {
  const { control, description } = useDescription(props);
  return html`
    <fieldset class="field" disabled=${disabled} aria-describedby=${control["aria-describedby"]}>
      <legend class=${hideLabel ? "visually-hidden" : "field-label"}>${label}</legend>
      <div class="segmented">
        ${normalized(options).map(
          (option) => html`
            <label key=${option.value}>
              <input
                type="radio"
                name=${props.name ?? control.id}
                value=${option.value}
                checked=${option.value === value}
                disabled=${option.disabled}
                onChange=${() => onChange(option.value)}
              />
              ${option.label}
            </label>
          `,
        )}
      </div>
      ${description}
    </fieldset>
  `;
}

/** @param {{label: string, value: string, onChange: (value: string) => void} & Attributes} props */
export function SearchInput({ label, onChange, ...attributes }) {
  const onInput = (/** @type {InputEvent} */ event) => onChange(event.currentTarget.value);
  return html`
    <div class="search-input">
      <${Icon} name="search" />
      <input type="search" class="input" aria-label=${label} placeholder=${label} onInput=${onInput} ...${VERBATIM} ...${attributes} />
    </div>
  `;
}
