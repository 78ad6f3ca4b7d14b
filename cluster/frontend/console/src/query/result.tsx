import { useEffect, useState } from "preact/hooks";
import { names } from "../data/names";
import { count, counted, duration } from "../data/format";
import type { TableName } from "../data/node";
import type { Answer } from "../data/query";
import { quoted } from "../editor/complete";
import { ROWS } from "../editor/statements";
import { Grid } from "../ui/grid";
import { lazy } from "../ui/lazy";
import { Failure } from "../ui/notice";
import { Tabs } from "../ui/tabs";
import { Chart } from "./chart";
import { SaveButtons } from "./save";
import { PlanTree } from "./plan";
import { tableInSql } from "./schema_tree";
import type { Outcome } from "./state";
import "./result.css";

const Summary = lazy(async () => (await import("./summary")).Summary);

const TABS = [
  { id: "rows", title: "Rows" },
  { id: "chart", title: "Chart" },
  { id: "columns", title: "Columns" },
  { id: "plan", title: "Plan" },
] as const;
type Tab = (typeof TABS)[number]["id"];

export interface ResultProps {
  outcome: Outcome | undefined;
  onShow: (sql: string) => void;
  onCorrect: (name: string) => void;
  onExplain: () => void;
}

export function Result({ outcome, onShow, onCorrect, onExplain }: ResultProps) {
  const [tab, setTab] = useState<Tab>("rows");
  const [last, setLast] = useState(outcome);
  useEffect(() => {
    // What was answered stays in sight until there is something new.
    if (outcome?.state !== "running") setLast(outcome);
    if (outcome?.state === "answered" && outcome.traced) setTab("plan");
    else if (outcome?.state === "answered" && tab === "plan") setTab("rows");
  }, [outcome]);
  if (outcome?.state === "failed") {
    const { message, code, line } = outcome.problem;
    const meant = line && /did you mean `?([\w$]+)`?\?/.exec(message)?.[1];
    return (
      <div class="result">
        <div class="result-message">
          <Failure><pre>{message}</pre><small>{[line && `line ${line}`, code && `error ${code}`].filter(Boolean).join(" · ")}</small>
            {meant && <p><button class="button" onClick={() => onCorrect(meant)}>Use {meant}</button></p>}
          </Failure>
        </div>
      </div>
    );
  }
  const running = outcome?.state === "running" ? outcome : undefined;
  const answered = last?.state === "answered" ? last : undefined;
  if (!answered) {
    return <div class="result">{running ? <Elapsed since={running.since} /> : <Examples onShow={onShow} />}</div>;
  }
  const { answer, limitAdded } = answered;
  const lines = textOf(answer);
  return (
    <div class={running ? "result stale" : "result"}>
      <div class="result-head">
        <Tabs label="Result" tabs={TABS} current={tab} onSelect={setTab} />
        {running ? <Elapsed since={running.since} /> : <Facts answer={answer} limitAdded={limitAdded} />}
        <span class="grow" />
        <SaveButtons answer={answer} />
      </div>
      <div class="result-body" role="tabpanel" aria-labelledby={`tab-${tab}`}>
        {tab === "rows" && (lines === undefined
          ? <Grid key={answer} label="Rows" columns={answer.columns} rows={answer.rows} />
          : <pre class="result-text" tabIndex={0} aria-label="Answer">{lines}</pre>)}
        {tab === "chart" && <Chart key={answer} columns={answer.columns} rows={answer.rows} />}
        {tab === "columns" && <Summary columns={answer.columns} rows={answer.rows} />}
        {tab === "plan" && <PlanTree plan={answer.plan} onExplain={onExplain} />}
      </div>
    </div>
  );
}

/** The answer to an EXPLAIN is a text of many lines, and no cell. */
function textOf({ columns, rows }: Answer): string | undefined {
  const last = rows.length === 1 && columns.at(-1)?.name === "PLAN" ? rows[0]?.at(-1) : undefined;
  return typeof last === "string" ? last : undefined;
}

function Facts({ answer, limitAdded }: { answer: Answer; limitAdded: boolean }) {
  const number = (key: string) => (typeof answer.facts[key] === "number" ? (answer.facts[key] as number) : 0);
  const full = limitAdded && answer.rows.length === ROWS;
  const scanned = number("numDocsScanned");
  return (
    <p class="facts" role="status">
      <strong>{full || answer.cut ? "First " : ""}{counted(answer.rows.length, "row")}</strong>
      <span>{duration(answer.elapsedMs)}</span>
      {scanned > 0 && <span class="wide-only">{count(scanned)} of {count(number("totalDocs"))} rows matched</span>}
      {full && <span class="warn">for more, give a LIMIT</span>}
      {answer.cut && <span class="warn">the rest is more than a page can hold</span>}
    </p>
  );
}

function Elapsed({ since }: { since: number }) {
  const [now, setNow] = useState(Date.now());
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 100);
    return () => clearInterval(timer);
  }, []);
  const ms = Math.max(0, now - since);
  // Most queries are over before anybody could read this.
  return <p class="facts elapsed" role="status">{ms > 250 && <><i class="spinner" />{duration(ms)}</>}</p>;
}

function Examples({ onShow }: { onShow: (sql: string) => void }) {
  const { tables } = names.use();
  const own = tables.filter((table) => !table.system);
  const examples = own.length > 0 ? examplesFor(own) : [];
  return (
    <div class="examples">
      {examples.length > 0 && <h2>Begin with one of these, or write your own</h2>}
      {tables.length > 0 && own.length === 0 && <p>There is nothing to ask yet. <a class="button primary" href="#/load">Load a file</a></p>}
      <ul>
        {examples.map((sql) => <li key={sql}><button onClick={() => onShow(sql)}><code>{sql}</code></button></li>)}
      </ul>
    </div>
  );
}

/** Queries over the table with the most columns, since it has the most to say. */
export function examplesFor(tables: readonly TableName[]): string[] {
  const table = tables.reduce((best, next) => (next.columns.length > best.columns.length ? next : best));
  const name = tableInSql(table.name);
  const find = (test: RegExp) => table.columns.find((column) => test.test(column.type));
  const [text, time] = [find(/^STRING$/), find(/^TIMESTAMP$/)];
  const examples = [`SELECT *\nFROM ${name}\nLIMIT 100`];
  if (text) examples.push(`SELECT ${quoted(text.name)}, count(*) AS total\nFROM ${name}\nGROUP BY ${quoted(text.name)}\nORDER BY total DESC\nLIMIT 20`);
  if (time) examples.push(`SELECT dateTrunc('DAY', ${quoted(time.name)}) AS per_day, count(*) AS total\nFROM ${name}\nGROUP BY per_day\nORDER BY per_day`);
  return examples;
}
