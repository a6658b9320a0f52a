// Writes the YAML of Ansible tasks. Ansible reads YAML 1.1 and then evaluates every string as a Jinja template,
// so a user's text has to be protected from both.

/** A Jinja expression that Ansible should evaluate, unlike every ordinary string. */
export class Expression {
  /** @param {string} source The expression, without its braces. */
  constructor(source) {
    this.source = source;
  }
}

const TEMPLATE = /\{[{%#]|^#jinja2:/;
const PLAIN = /^(?:[A-Za-z_/][\w ./:@+=,()-]*|\d+(?:[MGT]iB|[smhd]))$/;
const NOT_PLAIN = /: |[: ]$|^(?:y|n|yes|no|on|off|true|false|null)$/i;
// YAML forbids these characters in a stream, or reads them as line breaks. JSON leaves them unescaped.
const UNPRINTABLE = /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g;

/** @param {string} text */
function quoted(text) {
  const escaped = (/** @type {string} */ char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(text).replace(UNPRINTABLE, escaped);
}

/**
 * Returns whether a literal block (`|`) reproduces the text exactly.
 * @param {string} text
 */
function fitsBlock(text) {
  const hasInvisibleText = /[^\P{C}\n]|[\u2028\u2029]|[^\S\n]$/mu.test(text);
  return /^\S.*\n/.test(text) && !text.endsWith("\n\n") && !hasInvisibleText;
}

/**
 * @param {string} text
 * @param {string} [indent] The indentation of a literal block. Without it, the result is one line.
 */
function string(text, indent) {
  const tag = TEMPLATE.test(text) ? "!unsafe " : "";
  if (indent !== undefined && fitsBlock(text)) {
    const lines = text.replace(/\n$/, "").split("\n");
    return `${tag}${text.endsWith("\n") ? "|" : "|-"}\n${lines.map((line) => line && indent + line).join("\n")}`;
  }
  return tag + (PLAIN.test(text) && !NOT_PLAIN.test(text) ? text : quoted(text));
}

/**
 * Returns the text of a value that follows its key on the same line, or null for a value that needs a block.
 * @param {unknown} value
 * @param {string} indent
 */
function scalar(value, indent) {
  if (value instanceof Expression) return quoted(`{{ ${value.source} }}`);
  if (typeof value === "string") return string(value, indent);
  if (typeof value !== "object" || value === null) return String(value);
  if (Object.keys(value).length > 0) return null;
  return Array.isArray(value) ? "[]" : "{}";
}

/**
 * Returns the lines of a list or a mapping, without a final line break. Keys whose value is undefined are left out.
 * @param {object} collection
 * @param {string} [indent]
 * @returns {string}
 */
export function toYaml(collection, indent = "") {
  const inner = `${indent}  `;
  if (Array.isArray(collection)) {
    return collection.map((item) => `${indent}- ${scalar(item, inner) ?? toYaml(item, inner).trimStart()}`).join("\n");
  }
  return Object.entries(collection)
    .filter(([, value]) => value !== undefined)
    .map(([key, value]) => {
      const text = scalar(value, inner);
      return `${indent}${string(key)}:${text === null ? `\n${toYaml(value, inner)}` : ` ${text}`}`;
    })
    .join("\n");
}
