// Pure: converts between a command line and its words. Quotes group words, and nothing is expanded.

const WORD = /(?:"[^"]*"|'[^']*'|[^\s"'])+/g;

/**
 * Returns the words of a command line, or null if a quote is not closed.
 * @param {string} line
 */
export function splitWords(line) {
  if (line.replace(WORD, "").trim()) return null;
  return (line.match(WORD) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));
}

/**
 * Returns a command line that `splitWords` and a shell both split into these words.
 * @param {string[]} words
 */
export function joinWords(words) {
  return words.map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'"'"'`)}'`)).join(" ");
}
