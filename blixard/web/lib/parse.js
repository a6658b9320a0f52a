// Parses typed values with the rules of blixard/model/syntax/parse.py. Pure.

/** @typedef {{value: number | null, error?: undefined} | {value?: undefined, error: string}} Parsed null if blank */

const AMOUNT = /^(\d{1,15}(?:\.\d{1,30})?|\.\d{1,30})\s*([A-Za-z]*)$/;
const PREFIXES = "bkmgt";

/**
 * @param {string} text
 * @param {string} expected
 * @returns {Parsed}
 */
function malformed(text, expected) {
  if (!text.trim()) return { value: null };
  const comma = "The comma could be a thousands separator or a decimal mark: write 1500 or 1.5.";
  return { error: /\d,\d/.test(text) ? comma : expected };
}

/**
 * Parses a number without a unit.
 * @param {string} text
 * @param {{min?: number, fractions?: boolean}} limits
 * @returns {Parsed}
 */
export function parseNumber(text, { min = 0, fractions = false }) {
  const match = AMOUNT.exec(text.trim());
  if (!match || match[2]) return malformed(text, "Enter a number, without a sign or a unit.");
  const value = Number(match[1]);
  if (!fractions && !Number.isInteger(value)) return { error: "Enter a whole number." };
  return value < min ? { error: `The minimum is ${min}.` } : { value };
}

/**
 * Parses a size such as 2G or 512 MiB into MiB. The size is never rounded.
 * @param {string} text
 * @param {number} bareUnitMib The unit of a bare number.
 * @returns {Parsed}
 */
export function parseSize(text, bareUnitMib) {
  const match = AMOUNT.exec(text.trim());
  if (!match) return malformed(text, "This is not a size: write it like 512MiB or 2GiB.");
  const unit = match[2].toLowerCase();
  if (/^[kmgt]b$/.test(unit)) {
    const binary = `${unit[0].toUpperCase()}iB`;
    return { error: `The unit is ambiguous (powers of 1000 or of 1024): write ${binary}, as in ${match[1]}${binary}.` };
  }
  if (!/^(?:|b|bytes?|[kmgt](?:ib?)?)$/.test(unit))
    return { error: `'${match[2]}' is not a unit: use MiB, GiB or TiB.` };
  const value = Number(match[1]) * (unit ? 1024 ** PREFIXES.indexOf(unit[0]) / 1024 ** 2 : bareUnitMib);
  return Number.isInteger(value) ? { value } : { error: "This is not a whole number of MiB." };
}

/**
 * Parses KEY=VALUE pairs, ignoring spaces around keys and values. Returns null for a malformed pair or a repeated key.
 * @param {string} text
 * @param {string | RegExp} [separator]
 * @returns {Record<string, string> | null}
 */
export function parsePairs(text, separator = "\n") {
  const items = text.split(separator).filter((item) => item.trim());
  const entries = items.map((item) => item.split(/=(.*)/s, 2).map((part) => part.trim()));
  const pairs = Object.fromEntries(entries.filter(([key, value]) => key && value !== undefined));
  return Object.keys(pairs).length === items.length ? pairs : null;
}

/**
 * Like `parsePairs`, for one line in which commas or spaces separate the pairs.
 * @param {string} text
 */
export function parseInlinePairs(text) {
  return parsePairs(text, /,|\s(?=[^\s,=]+\s*=)/);
}
