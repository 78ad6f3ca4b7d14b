/** Where statements begin and end, as far as an editor has to know. The node parses SQL, not the browser. */

interface Token {
  text: string;
  from: number;
  to: number;
  /** Parentheses around it. */
  depth: number;
}

const TOKEN = /--[^\n]*|\/\*[\s\S]*?(?:\*\/|$)|'(?:[^']|'')*(?:'|$)|"(?:[^"]|"")*(?:"|$)|`[^`]*(?:`|$)|[A-Za-z_][\w$]*|[\d.]+|\S/g;

/** Words, quoted names, texts and signs; no comments. */
export function tokens(sql: string): Token[] {
  const found: Token[] = [];
  let depth = 0;
  for (const match of sql.matchAll(TOKEN)) {
    const text = match[0];
    if (text.startsWith("--") || text.startsWith("/*")) continue;
    if (text === ")") depth = Math.max(0, depth - 1);
    found.push({ text, from: match.index, to: match.index + text.length, depth });
    if (text === "(") depth++;
  }
  return found;
}

export interface Span {
  from: number;
  to: number;
}

/** The statement at a place with the SETs before it: what is sent together. Undefined where there is none. */
export function statementAt(sql: string, place: number): Span | undefined {
  const statements: (Span & { isSet: boolean; end: number })[] = [];
  let first: Token | undefined;
  let last: Token | undefined;
  const finish = (end: number) => {
    if (first && last) statements.push({ from: first.from, to: last.to, isSet: /^set$/i.test(first.text), end });
    first = last = undefined;
  };
  for (const token of tokens(sql)) {
    if (token.text === ";") finish(token.to);
    else {
      first ??= token;
      last = token;
    }
  }
  finish(sql.length);
  let at = statements.findIndex((statement) => place <= statement.end);
  if (at < 0) at = statements.length - 1;
  // At a SET, the statement that it is for.
  while (statements[at]?.isSet && at + 1 < statements.length) at++;
  const chosen = statements[at];
  if (!chosen) return undefined;
  let begin = at;
  while (statements[begin - 1]?.isSet) begin--;
  return { from: statements[begin]?.from ?? chosen.from, to: chosen.to };
}

/** The most rows of a query that names no limit. */
export const ROWS = 10_000;

/** Adds a limit to a query that has none, so that a careless one does not fetch a whole table. */
export function limited(sql: string): { sql: string; added: boolean } {
  const all = tokens(sql);
  // What is selected may end with the semicolon of its statement.
  const end = all.findLastIndex((token) => token.text !== ";") + 1;
  const start = all.findLastIndex((token, i) => i < end && token.text === ";") + 1;
  const rest = all.slice(start, end);
  const isQuery = /^(select|with)$/i.test(rest[0]?.text ?? "");
  if (!isQuery || rest.some((token) => token.depth === 0 && /^(limit|fetch|option)$/i.test(token.text))) return { sql, added: false };
  const to = all[end]?.from ?? sql.length;
  return { sql: `${sql.slice(0, to)}\nLIMIT ${ROWS}${sql.slice(to)}`, added: true };
}

/** The tables that a statement reads, by the names that its columns go by. */
export function tablesOf(sql: string): Map<string, string> {
  const tables = new Map<string, string>();
  const all = tokens(sql);
  const name = (token: Token | undefined) => token?.text.replace(/^["`]|["`]$/g, "") ?? "";
  all.forEach((token, i) => {
    const before = all[i - 1]?.text ?? "";
    const starts = /^(from|join)$/i.test(before) || (before === "," && listsTables(all, i));
    if (!starts || !/^["`A-Za-z_]/.test(token.text)) return;
    let [table, at] = [name(token), i + 1];
    while (all[at]?.text === ".") {
      table = `${table}.${name(all[at + 1])}`;
      at += 2;
    }
    if (/^as$/i.test(all[at]?.text ?? "")) at++;
    const alias = all[at]?.text ?? "";
    const isAlias = /^["`A-Za-z_]/.test(alias) && !CLAUSE.test(alias);
    tables.set(isAlias ? name(all[at]) : table, table);
  });
  return tables;
}

const CLAUSE = /^(where|group|order|having|limit|offset|join|inner|left|right|full|cross|on|using|union|intersect|except|window|option|fetch|select|from|natural|lateral|as)$/i;

/** Whether the comma before a token stands in a FROM. */
function listsTables(all: Token[], i: number): boolean {
  const depth = all[i]?.depth;
  for (let at = i - 1; at >= 0; at--) {
    const token = all[at]!;
    if (token.depth < (depth ?? 0)) return false;
    if (token.depth === depth && CLAUSE.test(token.text) && !/^as$/i.test(token.text)) return /^(from|join|on|using)$/i.test(token.text);
  }
  return false;
}
