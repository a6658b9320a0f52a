// Splits the API's messages into lines. Pure.

/** The start of the lists in `no_node_error` and `_drain_error` of blixard/scheduler. */
const REFUSALS = /^(.*?\bno (?:migration was started|(?:other )?node can take VM \S+):) (.+)$/i;
const NEXT_REFUSAL = /; (?=[\w.-]+: |and \d+ more |no other node |[^;]*\bVM \S)/;
const FIELD_AFTER_HOST = /^([\w.-]+: )[a-z][\w.[\]]*: /;

/**
 * Returns the lines of a message. A placement error or a refused drain gets one line per host or VM, without the names
 * of API fields.
 * @param {string} message
 * @returns {string[]}
 */
export function messageLines(message) {
  return message.split("\n").flatMap((line) => {
    const [, heading, refusals] = REFUSALS.exec(line) ?? [];
    if (!heading) return [line];
    const lines = refusals.split(NEXT_REFUSAL).flatMap(messageLines);
    return [heading, ...lines.map((refusal) => refusal.replace(FIELD_AFTER_HOST, "$1"))];
  });
}
