import { pickedCompletion, type Completion, type CompletionContext, type CompletionResult } from "@codemirror/autocomplete";
import type { EditorView } from "@codemirror/view";
import { names } from "../data/names";
import type { FunctionName, TableName } from "../data/node";
import { statementAt, tablesOf } from "./statements";

export const KEYWORDS: readonly string[] = (
  "SELECT FROM WHERE GROUP BY ORDER BY HAVING LIMIT OFFSET DISTINCT AS AND OR NOT IN BETWEEN LIKE IS NULL CASE WHEN THEN ELSE END JOIN LEFT JOIN " +
  "INNER JOIN ON USING UNION ALL INTERSECT EXCEPT WITH EXPLAIN PLAN FOR FILTER OVER PARTITION BY ASC DESC NULLS FIRST NULLS LAST CAST SET TRUE FALSE"
).match(/\S+( BY| ALL| JOIN| PLAN FOR| FIRST| LAST)?/g) ?? [];

/** Names for the word before the cursor; none for one that is complete, unless they are asked for. */
export function complete(context: CompletionContext): CompletionResult | null {
  const word = context.matchBefore(/(?:[\w$]+\.)*[\w$]*/);
  if (!word || (word.from === word.to && !context.explicit)) return null;
  const { from, options } = candidates(context, word);
  const isComplete = (text: string) => options.some(({ label }) => label.toLowerCase() === text.toLowerCase());
  if (!context.explicit && isComplete(context.state.sliceDoc(from, context.pos))) return null;
  return { from, options, validFor: (text) => /^[\w$]*$/.test(text) && !isComplete(text) };
}

/** Columns of the statement's tables first, then functions, tables and keywords. */
function candidates(context: CompletionContext, word: { from: number; text: string }): { from: number; options: Completion[] } {
  const { tables, functions } = names.get();
  const doc = context.state.doc.toString();
  const span = statementAt(doc, context.pos) ?? { from: 0, to: doc.length };
  const read = tablesOf(doc.slice(span.from, span.to));
  const dot = word.text.lastIndexOf(".");
  if (dot >= 0) {
    const scope = word.text.slice(0, dot);
    const table = find(tables, read.get(scope) ?? scope);
    const inside = tables.filter((t) => t.name.startsWith(`${scope}.`)).map((t) => tableOption({ ...t, name: t.name.slice(scope.length + 1) }));
    return { from: word.from + dot + 1, options: [...(table ? columnOptions(table, 5) : []), ...inside] };
  }
  const options: Completion[] = [...read].flatMap(([alias, name]) => {
    const table = find(tables, name);
    return [...(table ? columnOptions(table, 5) : []), ...(alias === name ? [] : [{ label: alias, type: "table", detail: name, boost: 4 }])];
  });
  if (read.size === 0) options.push(...tables.filter((table) => !table.system).flatMap((table) => columnOptions(table, 0)));
  const afterFrom = /\b(from|join)\s+$/i.test(doc.slice(Math.max(0, word.from - 20), word.from));
  options.push(...tables.map((table) => ({ ...tableOption(table), boost: (afterFrom ? 20 : 1) - Number(table.system) })));
  if (!afterFrom) {
    options.push(...functions.map(functionOption));
    options.push(...KEYWORDS.map((label) => ({ label, type: "keyword", boost: -2 })));
  }
  return { from: word.from, options: unique(options) };
}

function find(tables: readonly TableName[], name: string): TableName | undefined {
  return tables.find((table) => table.name.toLowerCase() === name.toLowerCase());
}

function columnOptions(table: TableName, boost: number): Completion[] {
  return table.columns.map((column) => ({
    label: column.name, type: "column", detail: `${column.type.toLowerCase()} · ${table.name}`, apply: quoted(column.name), boost,
  }));
}

function tableOption(table: TableName): Completion {
  return { label: table.name, type: "table", detail: "table" };
}

function functionOption(f: FunctionName): Completion {
  const option: Completion = { label: f.name, type: "function", detail: f.aliasOf ? `same as ${f.aliasOf}` : f.kind, apply: call, boost: f.aliasOf ? -1 : 0 };
  if (f.syntax) option.info = () => reference(f);
  return option;
}

/** A name that needs quotes gets them. */
export function quoted(name: string): string {
  return /^[A-Za-z_][\w$]*$/.test(name) && !KEYWORDS.includes(name.toUpperCase()) ? name : `"${name.replaceAll('"', '""')}"`;
}

/** What is said beside the list: how a function is called, what it gives, an example. */
function reference(f: FunctionName): HTMLElement {
  const element = document.createElement("div");
  for (const [tag, said] of [["code", f.syntax], ["p", f.gives], ["code", f.example]] as const) {
    if (said) element.appendChild(document.createElement(tag)).textContent = said;
  }
  return element;
}

/** Puts the cursor between the parentheses. */
function call(view: EditorView, completion: Completion, from: number, to: number): void {
  const open = view.state.sliceDoc(to, to + 1) === "(" ? "" : "()";
  view.dispatch({ changes: { from, to, insert: completion.label + open }, selection: { anchor: from + completion.label.length + 1 }, annotations: pickedCompletion.of(completion) });
}

function unique(options: Completion[]): Completion[] {
  const seen = new Set<string>();
  return options.filter(({ label, type }) => !seen.has(`${type} ${label}`) && seen.add(`${type} ${label}`));
}
