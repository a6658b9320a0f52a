// Writes `blixard` commands for bash and zsh.

const SAFE = /^[\w@%+:,./-][\w@%+=:,./-]*$/;
// A terminal acts on these characters when they are pasted. A line break inside quotes is harmless.
const CONTROL = /[^\P{Cc}\n]/u;
/** The width of the dialog's column. A longer line would wrap in the middle of an option. */
const LINE_WIDTH = 48;

/**
 * @typedef {object} Command
 * @property {string} verb The subcommand, such as "vm stop".
 * @property {string[]} args The positional arguments.
 * @property {Flags} flags
 * @property {boolean} [takesSeveral] Calls that differ only in their arguments can be one command.
 * @property {string} [stdin]
 */

/**
 * Options by name. True is a flag without a value, a list repeats the option, and false or undefined omits it.
 * A name may be that of an API field, whose underscores become hyphens.
 * @typedef {Record<string, string | number | boolean | string[] | undefined>} Flags
 */

/**
 * Quotes a word so that the shell passes it on unchanged.
 * @param {string} word
 */
export function quote(word) {
  if (SAFE.test(word)) return word;
  if (!CONTROL.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  const octal = (/** @type {string} */ char) =>
    [...new TextEncoder().encode(char)].map((byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
  return `$'${word.replace(/[\p{Cc}\\'!]/gu, octal)}'`;
}

/** @param {Flags} flags */
function formatFlags(flags) {
  return Object.entries(flags).flatMap(([key, value]) => {
    const name = key.replaceAll("_", "-");
    if (value === undefined || value === false) return [];
    if (value === true) return [`--${name}`];
    const values = Array.isArray(value) ? value : [String(value)];
    // After "=", a value that begins with a hyphen cannot be taken for an option.
    return values.map((text) => `--${name}${text.startsWith("-") ? "=" : " "}${quote(text)}`);
  });
}

/**
 * Formats a command, with continuation lines if the command is long.
 * @param {Command} command
 */
export function toShell({ verb, args, flags, stdin }) {
  const lines = [`blixard ${verb}`];
  for (const part of [...args.map(quote), ...formatFlags(flags)]) {
    const last = lines.length - 1;
    if (lines[last].length + part.length + 3 > LINE_WIDTH) lines.push(`  ${part}`);
    else lines[last] += ` ${part}`;
  }
  return (stdin === undefined ? "" : `printf %s ${quote(stdin)} |\n  `) + lines.join(" \\\n");
}
